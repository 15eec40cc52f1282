"""Guesses: what a license's wording and a file's name say."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from meshnode.rpc.content.languages import count_languages, language_of
from meshnode.rpc.content.licenses import guess_license, license_file

MIT = b"""Permission is hereby granted, free of charge, to any person obtaining a copy of this software ...
The above copyright notice and this permission notice shall be
included in all copies. THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY"""


@pytest.mark.parametrize(
    ("text", "spdx_id"),
    [
        (MIT, "MIT"),
        (MIT.upper(), "MIT"),
        (b"                    GNU GENERAL PUBLIC LICENSE\n                       Version 2, June 1991\n", "GPL-2.0"),
        (b"GNU GENERAL PUBLIC LICENSE\n Version 3, 29 June 2007\n", "GPL-3.0"),
        (b"GNU LESSER GENERAL PUBLIC LICENSE\n Version 3, 29 June 2007\n", "LGPL-3.0"),
        (b"GNU AFFERO GENERAL PUBLIC LICENSE\n Version 3, 19 November 2007\n", "AGPL-3.0"),
        (b"  Apache License\n  Version 2.0, January 2004\n  http://www.apache.org/licenses/\n", "Apache-2.0"),
        (
            b"Redistribution and use in source and binary forms, with or without\n 2. Redistributions in binary form must",
            "BSD-2-Clause",
        ),
        (
            (
                b"Redistribution and use in source and binary forms ... Redistributions in binary form must\n"
                b"may be used to endorse or promote products"
            ),
            "BSD-3-Clause",
        ),
        (
            b"Permission to use, copy, modify, and/or distribute this software for any purpose. the above copyright notice",
            "ISC",
        ),
        (b"This is free and unencumbered software released into the public domain.", "Unlicense"),
        (MIT.decode().encode("utf-16"), "MIT"),
        (MIT + b"\nParts are under the Apache License, Version 2.0, January 2004", "MIT"),
        (b"## GNU GENERAL PUBLIC LICENSE\r\n\r\n_Version 3, 29 June 2007_", "GPL-3.0"),
        (b"All rights reserved.", ""),
        (b"", ""),
        (b"\xff\xfe\x00", ""),
    ],
)
def test_license_is_known_by_its_wording(text: bytes, spdx_id: str) -> None:
    assert guess_license(text) == spdx_id


@pytest.mark.parametrize(
    ("name", "spdx_id"),
    {
        "Apache-2.0": "Apache-2.0", "BSD": "BSD-3-Clause", "CC0-1.0": "CC0-1.0", "GPL-2": "GPL-2.0", "GPL-3": "GPL-3.0",
        "LGPL-2": "LGPL-2.0", "LGPL-2.1": "LGPL-2.1", "LGPL-3": "LGPL-3.0", "MPL-2.0": "MPL-2.0",
        "Artistic": "", "GFDL-1.3": "", "GPL-1": "", "MPL-1.1": "",
    }.items(),
)  # fmt: skip
def test_whole_texts_as_debian_has_them_are_not_taken_for_licenses_that_they_name(name: str, spdx_id: str) -> None:
    assert guess_license(Path("/usr/share/common-licenses", name).read_bytes()) == spdx_id


@pytest.mark.parametrize(
    ("names", "chosen"),
    [
        ([b"README", b"LICENSE", b"COPYING"], b"LICENSE"),
        ([b"LICENSE.md", b"LICENSE"], b"LICENSE"),
        ([b"COPYING.LESSER", b"COPYING"], b"COPYING.LESSER"),
        ([b"license.go", b"LICENSE.txt"], b"LICENSE.txt"),
        ([b"licence.txt"], b"licence.txt"),
        ([b"licenses.py", b"copyingmachine"], None),
        ([], None),
    ],
)
def test_file_of_the_license_is_known_by_its_name(names: list[bytes], chosen: bytes | None) -> None:
    assert license_file(names) == chosen


@pytest.mark.parametrize(
    ("path", "language"),
    [
        ("a/b.py", "Python"),
        ("x.c", "C"),
        ("x.h", "C"),
        ("x.cpp", "C++"),
        ("x.ts", "TypeScript"),
        ("x.R", "R"),
        ("CMakeLists.txt", "CMake"),
        ("view.mm", "Objective-C++"),
        ("go.mod", ""),
        ("de.po", ""),
        ("de.mo", ""),
        ("ca.pem", ""),
        ("notes.txt", ""),
        ("README.md", ""),
        ("vendor/x.py", ""),
        ("a/node_modules/b.js", ""),
        ("x_pb2.py", ""),
        ("no-suffix", ""),
        (".hidden", ""),
        ("Makefile", "Makefile"),
    ],
)
def test_language_is_known_by_the_name(path: str, language: str) -> None:
    assert language_of(path) == language


@pytest.mark.parametrize("at_once", [1, 3, 10])
async def test_languages_are_counted_largest_first_and_some_files_at_a_time(at_once: int, monkeypatch) -> None:
    looked_at = Mock(side_effect=language_of)
    monkeypatch.setattr("meshnode.rpc.content.languages.language_of", looked_at)
    monkeypatch.setattr("meshnode.rpc.content.languages.FILES_AT_ONCE", at_once)

    async def files():
        for number, file in enumerate([("a.py", 10), ("b.py", 5), ("d.md", 1_000), ("c.rs", 100)]):
            assert number - looked_at.call_count < at_once
            yield file

    assert await count_languages(files()) == [("Rust", 100, 1), ("Python", 15, 2)]
