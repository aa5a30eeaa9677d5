"""Limits how deeply the JSON of a request may nest, at every route.

The decoders are recursive, so without this limit they would fail at a depth that depends on the caller's stack.
"""

import re
from itertools import accumulate

from common.errors import RequestError

MAX_NESTING = 900  # Python allows 1,000 nested calls, and the server needs some of them itself.
TOO_DEEP = f"its objects and arrays are nested over {MAX_NESTING} deep, which is the limit"
_PIECE_BYTES = 65_536  # A body is read in pieces, so that a refusal need not read all of it.
_STEP_BRACKETS = 256  # Far from the limit, this many brackets are only counted, and not followed one by one.

_AS_SQUARE = bytes.maketrans(b"{}", b"[]")
_IRRELEVANT = bytes(set(range(256)) - set(b'"[]{}'))
_STRING = re.compile(rb'"[^"]*+"?')
_DEPTH_CHANGES = {ord("["): 1, ord("]"): -1}


def check_nesting(data: bytes) -> bytes:
    """Return JSON unchanged. Raises RequestError if it is nested too deeply."""
    if is_too_deep(data):
        raise nesting_error()
    return data


def nesting_error() -> RequestError:
    return RequestError(f"the body is refused, because {TOO_DEEP}")


def is_too_deep(data: bytes) -> bool:
    """Check whether JSON, which may be several values or incomplete, is nested over MAX_NESTING deep."""
    if len(data) <= MAX_NESTING:
        return False
    # Most JSON has too few opening brackets. Removing them counts them several times as fast as `count` does.
    rest = data.replace(b"{", b"", MAX_NESTING + 1).replace(b"[", b"", MAX_NESTING + 1)
    if len(data) - len(rest) <= MAX_NESTING:
        return False

    # Without these escapes, each quote begins or ends a string.
    data = data.replace(b"\\\\", b"").replace(b'\\"', b"")
    depth = 0
    open_quote = b""
    for start in range(0, len(data), _PIECE_BYTES):
        skeleton = open_quote + data[start : start + _PIECE_BYTES].translate(_AS_SQUARE, _IRRELEVANT)
        skeleton = skeleton.replace(b'""', b"")  # Most strings have no bracket, and this is faster than `_STRING`.
        open_quote = b'"' if skeleton.count(b'"') % 2 else b""
        brackets = _STRING.sub(b"", skeleton)
        for offset in range(0, len(brackets), _STEP_BRACKETS):
            step = brackets[offset : offset + _STEP_BRACKETS]
            opened = step.count(b"[")
            is_near_limit = depth + opened > MAX_NESTING
            if is_near_limit and depth + max(accumulate(map(_DEPTH_CHANGES.__getitem__, step))) > MAX_NESTING:
                return True
            closed = len(step) - opened
            depth += opened - closed
    return False
