"""Finds the position in a serialised answer without parsing the rest of it.

    refs = 1 | refs = 1 | next_page_token = 2 | position = 3 {generation = 1, node = 2}

For the log line of an answer that another node gave: what it holds is not this node's business, and parsing a large
one would cost more than handing it on.
"""

from __future__ import annotations

import sys
from itertools import islice
from typing import Final

from google.protobuf.message import DecodeError

from meshnode.v1 import common_pb2
from meshnode.wire.fields import fields_in

FIELDS_MAX: Final = 64
"""Fields looked at for a log line: some 30 microseconds. Behind that many the position is not worth its search."""


def position_in(body: bytes, number: int, *, fields_max: int = sys.maxsize) -> common_pb2.Position | None:
    """The `Position` in field `number`; None where it is not among the first fields, or cannot be read."""
    for found, place in islice(fields_in(body), fields_max):
        if found == number and place is not None:
            return _parsed(body[place])
    return None


def _parsed(body: bytes) -> common_pb2.Position | None:
    try:
        return common_pb2.Position.FromString(body)
    except DecodeError:
        return None
