"""Decodes the JSON of an event, a log or a check-in, in limited time and memory.

A payload may have many megabytes, but a message holds only about 64 KiB of it. Decoding and masking all of it would be
wasted work, so a large payload is *pruned* while it is decoded: each object or array divides its budget of bytes among
its values. What remains is still several times what a message holds, so `truncating_fields` decides what is finally
kept.
"""

import json
import re
from collections import deque
from itertools import islice
from typing import Any, NamedTuple

from common.errors import RequestError
from common.formats.unwrap_inner_message import as_unicode
from facade.ingest import json_decoding
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import GAP
from facade.ingest.json_decoding import LENIENT, Raw
from facade.json_nesting import TOO_DEEP
from facade.sentry.truncating_fields import fair_shares

PAYLOAD_BYTES = 196_608  # A larger payload is pruned to about this size.
MAX_DEPTH = 16  # The variables of a frame begin at depth 7. Values below this depth are replaced by GAP.
MAX_VALUES = 250  # of a pruned object or array
SMALLEST_SHARE_BYTES = 32  # An object or array keeps only as many values as can have this much of its budget.
MANY_CONTAINERS = 500_000  # Finding a mistake among more objects and arrays would take seconds.

_WHOLE_ESCAPES = re.compile(rb'"(?:[^"\\]++|\\u[0-9a-fA-F]{4}|\\["\\/bfnrt])*+')
_LONGEST_SECRET = 256  # in characters


class Payload(NamedTuple):
    """A decoded JSON object. `pruned` has the names of the members that have lost something."""

    members: dict[str, Any]
    pruned: set[str]


def decode_payload(raw: Raw, name_in_errors: str) -> Payload:
    """Decode a JSON object, pruned to about PAYLOAD_BYTES. Raises RequestError if it is not a valid object."""
    if json_decoding.kind(raw) != b"{":
        raise RequestError(f"{name_in_errors} must be a JSON object")
    refuse_huge_invalid_json(raw, name_in_errors)
    decoder = _PruningDecoder()
    try:
        members = decoder.decode(raw, PAYLOAD_BYTES, ())
    except RequestError as error:
        # The decoder's errors speak of "the body", and end with advice for other APIs after a semicolon. Remove both.
        reason = str(error).removeprefix("the body is ").partition(";")[0]
        raise type(error)(f"{name_in_errors} cannot be read: {reason}") from error
    return Payload(members, decoder.pruned)


def refuse_huge_invalid_json(raw: Raw, name_in_errors: str) -> None:
    """Raise RequestError early for invalid JSON with a huge number of objects and arrays.

    The lenient decoder would take seconds to find the mistake in it. Input with at most MANY_CONTAINERS opening
    brackets is not checked here.
    """
    if len(raw) <= MANY_CONTAINERS:
        return
    data = bytes(raw)
    has_many_containers = data.count(b"{") + data.count(b"[") > MANY_CONTAINERS
    if has_many_containers and not json_decoding.is_well_formed(data):
        raise RequestError(f"{name_in_errors} is not valid JSON, or {TOO_DEEP}")


class _PruningDecoder:
    """Decodes one payload. In its methods, `path` has the names and indexes that lead to the current value.

    Attributes:
        pruned: the names of the payload's members that have lost something.
    """

    def __init__(self) -> None:
        self.pruned: set[str] = set()

    def decode(self, raw: Raw, budget_bytes: int, path: tuple[str, ...]) -> Any:
        """Decode a value, keeping about `budget_bytes` of its JSON. GAP marks where a value was cut or left out.

        `path` has the names of the members that lead to the value. If anything is lost, the first of those names is
        added to `self.pruned`.
        """
        if len(raw) <= max(budget_bytes, SMALLEST_SHARE_BYTES):
            return self._normalised(LENIENT.decode(raw), path)

        # The value is over its budget, so only a part of it is decoded.
        if path:  # The payload itself has an empty path.
            self.pruned.add(path[0])
        if len(path) >= MAX_DEPTH:
            return GAP
        most_values = min(MAX_VALUES, budget_bytes // SMALLEST_SHARE_BYTES)
        match json_decoding.kind(raw):  # the first character of the JSON
            case b"{":
                members = dict(islice(json_decoding.each_member(raw), most_values))
                return self._decode_each(members, budget_bytes, path)
            case b"[":
                # An item takes at least 2 bytes with its comma, which limits how many are worth scanning.
                # `_decode_each` takes an object, so the indexes serve as names.
                kept = _items_at_both_ends(raw, most_values, scanned=budget_bytes // 2)
                items = {str(index): item for index, item in enumerate(kept)}
                return list(self._decode_each(items, budget_bytes, path).values())
            case b'"':
                return _start_of_string(raw, budget_bytes) + GAP
            case _:  # such as a number with very many digits
                return GAP

    def _decode_each(self, members: dict[str, Raw], budget_bytes: int, path: tuple[str, ...]) -> dict[str, Any]:
        """Decode the members of an object, dividing `budget_bytes` fairly among them.

        `path` has the names that lead to the object, such as `("request", "headers")`.
        """
        shares = fair_shares({name: len(raw) for name, raw in members.items()}, budget_bytes)
        return {as_unicode(name): self.decode(raw, shares[name], (*path, name)) for name, raw in members.items()}

    def _normalised(self, value: Any, path: tuple[str, ...]) -> Any:
        """Copy a decoded value, so that it can be stored as JSON.

        Strings get valid Unicode, and NaN and infinity become strings. An object or array at MAX_DEPTH is replaced by
        the placeholder GAP, and its top-level member is noted in `self.pruned`. `path` has one name for each level
        above the value.
        """
        if isinstance(value, str):
            return as_unicode(value)
        if isinstance(value, float):  # It may be of a subclass, which `float` turns into a plain one.
            is_finite = abs(value) < float("inf")
            return float(value) if is_finite else str(float(value))
        if not isinstance(value, dict | list):
            return value
        if len(path) >= MAX_DEPTH:
            self.pruned.add(path[0])
            return GAP
        checkpoint()
        if isinstance(value, list):
            return [self._normalised(item, (*path, "")) for item in value]
        return {as_unicode(name): self._normalised(member, (*path, name)) for name, member in value.items()}


def _items_at_both_ends(raw: Raw, max_items: int, *, scanned: int) -> list[Raw]:
    """Select at most `max_items` undecoded items of an array: a fifth from its start, and the rest from its end.

    The end matters more, because it has the innermost frames or the newest breadcrumbs. To save time, a very long
    array is treated as if it ended after `scanned` items.
    """
    items = islice(json_decoding.each_item(raw), scanned)
    first_items = list(islice(items, max_items // 5))
    last_items = deque(items, maxlen=max_items - len(first_items))
    return [*first_items, *last_items]


def _start_of_string(raw: Raw, most_bytes: int) -> str:
    """Decode the first `most_bytes` of a quoted JSON string, without the word in which the cut falls.

    For example, `"token abc123"` cut after `abc` gives "token ". That word may be the first half of a secret, which the
    masks would not recognise.
    """
    # Do not cut within an escape sequence. The closing quote is added back before decoding.
    unclosed_string = _WHOLE_ESCAPES.match(bytes(raw[:most_bytes]).lstrip())
    if not unclosed_string:
        return ""
    text = as_unicode(json.loads(unclosed_string[0].decode(errors="ignore") + '"', strict=False))
    last_space = max(text.rfind(" "), text.rfind("\n"))
    # Cut after the last space, but remove no more characters than a secret can have.
    return text[: max(last_space + 1, len(text) - _LONGEST_SECRET)]
