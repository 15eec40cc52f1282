"""The addresses of a sidecar's start win over its settings, and open to others nothing that was meant for loopback."""

import pytest

from meshnode.cli.layout import Layout, require_cluster_file
from meshnode.cli.sidecar import SIDECAR, prepare
from meshnode.config.checks import ConfigError, advertised_http_url


def test_one_that_was_tried_on_loopback_asks_others_for_a_token(tmp_path):
    layout = Layout(tmp_path)
    assert prepare(layout, None, None).auth.anonymous_http == "write"
    config = prepare(layout, "192.0.2.1:80", None)
    assert (config.auth.anonymous_http, advertised_http_url(config.listen)) == ("none", "http://192.0.2.1:80")
    assert prepare(layout, None, None).auth.anonymous_http == "write"


@pytest.mark.parametrize("is_first", [True, False])
def test_grpc_leaves_loopback_when_the_settings_allow_it(tmp_path, is_first):
    layout = Layout(tmp_path)
    if not is_first:
        prepare(layout, None, None)
    with pytest.raises(ConfigError, match=r"there is no TLS.*meshnode\.toml"):
        prepare(layout, None, "192.0.2.1:7767")
    with layout.config_file(SIDECAR).open("a") as file:
        file.write("[tls]\nis_plaintext_allowed = true\n")
    config = prepare(layout, None, "192.0.2.1:7767")
    assert config.listen.grpc == require_cluster_file(layout).nodes[0].grpc == "192.0.2.1:7767"
    assert not config.auth.is_open_introspection
