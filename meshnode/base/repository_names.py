"""Decides which texts are names of repositories, and which of those a new repository may be given.

    text --parse_name--> a name in its one normal form: what requests and stored values may say
         --check_new_name--> one that is made of letters, and looks like no other

    plain names   ASCII letters and digits, `.`, `_` and `-`, in two parts or more: all that the first release knew
    wide names    one part is enough; letters of every script, `+`, `~`, `(`, `)` and single spaces: what Gitea, GitLab
                  and Bitbucket let people call a repository or its folder, emoji left out

Rules: every plain name stays a name, byte for byte. Upper and lower case are two names, as they have always been: tokens are
made for patterns over names, and one for `Team/*` must not open `team/`. Texts that Unicode takes for the same are one name.
A Greek or Cyrillic letter that is drawn like a Latin one is taken only where the rest of its word shows what it is.

What is stored is held to the looser rule alone, so neither another edition of Unicode nor a stricter rule hides a repository.

Source: UAX 15 (normal forms), UTS 39 (characters that look alike).
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator
from functools import lru_cache
from itertools import groupby
from typing import Final

from meshnode.base.errors import InvalidRequest

REPOSITORY_NAME_BYTES_MAX: Final = 255
PARTS_MAX: Final = 16
PART_CHARACTERS_MAX: Final = 100

_PLAIN_PART: Final = r"(?!-|\.{1,2}(?:/|\Z))[A-Za-z0-9._-]{1,100}(?<!\.git)(?<!\.lock)"
_PLAIN: Final = re.compile(rf"{_PLAIN_PART}(?:/{_PLAIN_PART}){{1,{PARTS_MAX - 1}}}\Z")
_ASCII: Final = frozenset("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-+~() ")
_UNFIT: Final = frozenset({"Cc", "Cf", "Cs", "Co", "Zs", "Zl", "Zp"})
"""Categories of what nobody sees, or what a terminal obeys. A character that this edition of Unicode lacks is in none."""
_LETTERS: Final = frozenset({"Lu", "Ll", "Lt", "Lm", "Lo", "Mn", "Mc", "Nd"})
_INVISIBLE: Final = re.compile("[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\ufe00-\ufe0f\U000e0100-\U000e01ef]")
"""Letters and marks that show nothing by themselves."""

_GREEK: Final = ("ΑΒΕΖΗΙΚΜΝΟΡΤΥΧονρ", "ABEZHIKMNOPTYXovp")  # noqa: RUF001 - drawn alike
_CYRILLIC: Final = ("АВЕЅІЈКМНОРСТУХԌԚԜаеорсухѕіјһԁԛԝ", "ABESIJKMHOPCTYXGQWaeopcyxsijhdqw")
_TO_LATIN: Final = str.maketrans(_GREEK[0] + _CYRILLIC[0], _GREEK[1] + _CYRILLIC[1])
_FROM_LATIN: Final = (str.maketrans(*reversed(_CYRILLIC)), str.maketrans(*reversed(_GREEK)))
_SCRIPTS: Final = frozenset({"LATIN", "GREEK", "CYRILLIC"})
"""Scripts that share drawings of letters."""

_REPLACED: Final = "\0"


def is_plain(name: str) -> bool:
    """Whether the first release took the name."""
    return len(name) <= REPOSITORY_NAME_BYTES_MAX and _is_plain(name)


@lru_cache(256)  # a write asks a dozen times
def _is_plain(name: str) -> bool:
    return _PLAIN.match(name) is not None


def parse_name(text: str) -> str:
    """The name that a text says, in its normal form; a trailing `.git` is dropped.

    Raises:
        InvalidRequest: no repository can have it. It says why, and in `use` a name that can be had, if one is near.
    """
    name = text.removesuffix(".git")
    if is_plain(name):
        return name
    fault = _find_unfit(name)
    if not fault:
        name = normalize_text(name)
        fault = _find_misplaced(name)
    if fault:
        raise _refusal(text.removesuffix(".git"), fault)
    return name


def normalize_text(text: str) -> str:
    """The beginning of a name, or a pattern over names, in the form that names have."""
    return text if text.isascii() else unicodedata.normalize("NFKC", text)


def check_new_name(name: str) -> None:
    """Check that a repository may be given a parsed name: that it is made of letters, and looks like no other.

    Raises InvalidRequest as `parse_name`.
    """
    fault = "" if is_plain(name) else _find_strange(name)
    if fault:
        raise _refusal(name, fault)


def propose_name(text: str) -> str:
    """A name like `text` that a new repository may be given; "" where too little of it could stay."""
    parts = []
    for given in re.split(r"[/\\]", unicodedata.normalize("NFKC", text[:1_000]).removesuffix(".git")):
        shown = "".join(one if one in _ASCII or _is_letter(one) else _substitute(one) for one in given)
        written = "".join(_in_one_script(run) if is_word else run for is_word, run in _runs(shown))
        part = re.sub(f"{_REPLACED}+", "-", written.strip(f" {_REPLACED}"))
        part = re.sub("  +", " ", part)[:PART_CHARACTERS_MAX].strip()
        while part.endswith(".git"):
            part = part.removesuffix(".git").rstrip()
        if part.strip(".-"):
            parts.append(part)
    name = "/".join(parts[:PARTS_MAX]).lstrip("- ")
    return "" if not is_plain(name) and (_find_unfit(name) or _find_misplaced(name) or _find_strange(name)) else name


def _refusal(text: str, fault: str) -> InvalidRequest:
    proposal = propose_name(text)
    return InvalidRequest(f"repository name {fault}", name=text[:100], **({"use": proposal} if proposal else {}))


def _find_unfit(name: str) -> str:
    """What is wrong with a character of the text, wherever it stands; "" for nothing."""
    if len(name) > REPOSITORY_NAME_BYTES_MAX:
        return f"is longer than {REPOSITORY_NAME_BYTES_MAX} bytes"
    for one in name:
        if one in _ASCII or one == "/":
            continue
        if one.isascii() or unicodedata.category(one) in _UNFIT:
            return f"has a character that names cannot have: {_describe(one)}"
        if any(other.isascii() for other in unicodedata.normalize("NFKC", one)):
            return f"has a character that stands for plain ones: {_describe(one)}"
    return ""


def _find_misplaced(name: str) -> str:
    """What is wrong with a text whose characters are all fit; "" for nothing."""
    parts = name.split("/")
    if len(name.encode()) > REPOSITORY_NAME_BYTES_MAX:
        return f"is longer than {REPOSITORY_NAME_BYTES_MAX} bytes"
    if len(parts) > PARTS_MAX:
        return f"has more than {PARTS_MAX} parts"
    if name.startswith("-"):
        return "begins with '-', like an option"
    for part in parts:
        if part in {"", ".", ".."}:
            return "has an empty part" if not part else f"has a part that is '{part}'"
        if len(part) > PART_CHARACTERS_MAX:
            return f"has a part of more than {PART_CHARACTERS_MAX} characters"
        if part.endswith(".git"):
            return "has a part that ends in .git"
        if part != part.strip(" ") or "  " in part:
            return "has a space at the end of a part, or two in a row"
    return ""


def _find_strange(name: str) -> str:
    """What keeps a new repository from a name that could be stored; "" for nothing."""
    for part in name.split("/"):
        strange = next((one for one in part if one not in _ASCII and not _is_letter(one)), "")
        if strange:
            return f"has a character that is no letter: {_describe(strange)}"
        if unicodedata.category(part[0]).startswith("M"):
            return "has a part that begins with an accent"
        for is_word, word in _runs(part):
            scripts = _scripts(word) if is_word else frozenset()
            if len(scripts) > 1:
                return f"has {' and '.join(sorted(scripts))} letters in one word"
            if scripts and scripts != {"latin"} and _scripts(_in_latin(word)) == {"latin"}:
                return f"has {min(scripts)} letters that nobody can tell from latin ones"
    return ""


def _is_letter(one: str) -> bool:
    """Whether a character is a letter, a mark on one, or a digit, of any script, and can be seen."""
    return unicodedata.category(one) in _LETTERS and _INVISIBLE.match(one) is None


def _describe(one: str) -> str:
    """A character for people: none that a terminal would obey or not show."""
    if "!" <= one <= "~":
        return one
    return f"U+{ord(one):04X} {unicodedata.name(one, '').lower()}".strip()


def _substitute(one: str) -> str:
    """What stands in a proposal for a character that names cannot have."""
    if one.isspace():
        return " "
    return "" if unicodedata.category(one)[0] in "CM" else _REPLACED


def _runs(part: str) -> Iterator[tuple[bool, str]]:
    """A part cut into words, which are letters with their marks, and what is between them."""
    for is_word, run in groupby(part, lambda one: unicodedata.category(one)[0] in "LM"):
        yield is_word, "".join(run)


def _scripts(word: str) -> frozenset[str]:
    """Which of the scripts that share drawings a word has letters of."""
    kinds = {unicodedata.name(one, "").partition(" ")[0] for one in unicodedata.normalize("NFD", word)}
    return frozenset(kind.lower() for kind in kinds & _SCRIPTS)


def _in_latin(word: str) -> str:
    """The word with Latin letters wherever it has one that is drawn like them."""
    return unicodedata.normalize("NFC", unicodedata.normalize("NFD", word).translate(_TO_LATIN))


def _in_one_script(word: str) -> str:
    """The word as it looks, of one script: typed with another keyboard by mistake, or cut where scripts meet."""
    if not _find_strange(word):
        return word
    if len(_scripts(_in_latin(word))) <= 1:
        return _in_latin(word)
    for table in _FROM_LATIN:
        other = unicodedata.normalize("NFC", unicodedata.normalize("NFD", word).translate(table))
        if len(_scripts(other)) == 1:
            return other
    return "-".join(_in_one_script("".join(run)) for _, run in groupby(word, lambda one: tuple(_scripts(one))))
