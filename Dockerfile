# One node. Built from any Debian 12 with Python 3.11: python:3.11-slim-bookworm, or a local base where no registry
# can be reached (deploy/README.md). Wheels come from build/wheelhouse where there is one, else from the index
# that pip is configured for (PIP_* build arguments); with obstore among them the image can back up to buckets. The
# commit that `meshnode --version` tells is looked up in the context's .git; where that is none,
# `--build-arg MESHNODE_COMMIT="$(git rev-parse HEAD)"` says it.
ARG BASE=python:3.11-slim-bookworm

FROM ${BASE} AS base
RUN if ! command -v git >/dev/null || ! command -v tini >/dev/null; then \
        apt-get update && apt-get install -y --no-install-recommends git tini && rm -rf /var/lib/apt/lists/*; \
    fi

FROM base AS build
ARG PIP_INDEX_URL PIP_EXTRA_INDEX_URL PIP_TRUSTED_HOST PIP_FIND_LINKS MESHNODE_COMMIT
RUN python3 -m venv /opt/meshnode
COPY . /source
RUN if [ -d /source/build/wheelhouse ]; then \
        extra=; for wheel in /source/build/wheelhouse/obstore-*.whl; do [ ! -e "$wheel" ] || extra='[bucket]'; done; \
        /opt/meshnode/bin/pip install --no-cache-dir --no-index --find-links=/source/build/wheelhouse "meshnode$extra"; \
    else \
        /opt/meshnode/bin/pip install --no-cache-dir '/source[bucket]'; \
    fi

FROM base
RUN groupadd --system --gid 10001 meshnode \
    && useradd --system --uid 10001 --gid meshnode --home-dir /data --shell /usr/sbin/nologin meshnode \
    && install -d -m 0700 -o meshnode -g meshnode /data
COPY --from=build /opt/meshnode /opt/meshnode
ENV PATH=/opt/meshnode/bin:$PATH PYTHONUNBUFFERED=1 MESHNODE_DATA=/data
USER meshnode
WORKDIR /data
VOLUME /data
# 7777 gRPC, 7780 smart HTTP, health and metrics
EXPOSE 7777 7780
HEALTHCHECK --interval=10s --timeout=5s --start-period=20s --retries=3 \
    CMD for node in http://127.0.0.1 https://127.0.0.1 'http://[::1]' 'https://[::1]'; do \
        no_proxy='*' python3 -c "import ssl, urllib.request as u; u.urlopen('$node:7780/readyz', timeout=2, \
            context=ssl._create_unverified_context())" 2>/dev/null && exit 0; \
    done; exit 1
# tini passes signals on and reaps what a dying git leaves; a stop waits for requests in flight (limits.drain_ms)
STOPSIGNAL SIGTERM
ENTRYPOINT ["tini", "--", "meshnode"]
CMD ["serve", "--config", "/data/meshnode.toml"]
