"""Runs all built-in searches for secrets on one text, skipping the names that the user has exempted.

Each search has a *clue*: a cheap RE2 expression that matches every text in which the search could succeed. Only the
searches whose clue matches are run. Their results are *edits*, which are ranges of the text with a replacement.
"""

import re
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any

import re2

from common.query.levels import log_level_from_fields
from common.query.levels.log_levels import stated_by_line
from common.query.records import service_and_host
from common.topics import BUILT_IN_MASK
from facade.ingest.cooperative_yielding import SLICE_ITEMS, checkpoint
from facade.ingest.filters.find_secrets_by_name import Names
from facade.ingest.filters.secret_detection import name_value_secrets, payment_cards, secret_names
from facade.ingest.filters.secret_detection.patterns import PATTERNS
from facade.ingest.filters.secret_detection.secret_values import looks_generated, secret_spans
from facade.ingest.filters.secret_search import MASK, Edit, Masks, edited

RE2_BYTES = 16 << 20  # With much less memory, RE2 cannot use its DFA for the clues, and is many times slower.

_CLUES = (*(pattern.clue for pattern in PATTERNS), secret_names.CLUE, payment_cards.CLUE)
_NAMES_CLUE_INDEX, _CARDS_CLUE_INDEX = len(PATTERNS), len(PATTERNS) + 1
# Some programs have a member such as `"Cookie": ["REDACTED"]` in every line, which would make every line slow.
_EMPTY_OR_MASKED_VALUE = re.compile(
    rb"""\\*+"[ ]?:[ ]?(?: null | true | false | \[\] | \\*+"\\*+"[,}]
    | (?:\\*+["\[]){1,3} (?i:redacted|filtered) \]?\\*+" )""",
    re.VERBOSE,
)
_SOURCE_FIELDS = frozenset(name for fields in service_and_host.FIELDS.values() for name in fields)


class BuiltInMasks(Masks):
    """The masks of `mask_secrets`. `exempt` are the names of `mask_secrets_except`, written as those of `mask_keys`."""

    is_built_in = True

    def __init__(self, exempt: Sequence[str] = ()) -> None:
        super().__init__((), ())
        self._exempt = Names(exempt)

    def may_match(self, text: str, path: str = "") -> bool:
        """Check cheaply whether a text may contain a secret, or its field's name, `path`, implies one."""
        return bool(path and secret_names.kind_of(path)) or super().may_match(text)

    def is_exempt(self, name: str) -> bool:
        return self._exempt.has(name)

    def protects(self, name: str) -> bool:
        """Check whether a field must keep its value even if that equals a secret found elsewhere in the record.

        That is so for the service, the host, the level, and the names that the user has exempted. For example,
        `service=postgres` is not masked, even if the same record has `password=postgres`.
        """
        return name in _SOURCE_FIELDS or log_level_from_fields.is_read(name) or self._exempt.has(name)

    def edits(self, text: str, found: list[str], path: str = "", depth: int = 0) -> list[Edit]:
        """Return the edits that mask the secrets in a text, and append the secret values to `found`.

        `path` is the name of the field that has this text, or "". If that name implies a secret, the value itself is
        tested too.
        """
        if path and self._exempt.has(path):
            return []

        # First search inside the text. `depth` counts the layers of escapes that have been decoded so far.
        edits = super().edits(text, found, path, depth)

        # Then test the whole value if its field has a name such as `password`. A value that is JSON is left out,
        # because the search above has covered its members.
        kind = secret_names.kind_of(path) if path else None
        if kind and not text.startswith(('["', '{"', "[{", "[]", "{}")):
            spans = list(secret_spans(kind, text))
            found += (text[start:end] for start, end in spans)
            edits += (Edit(start, end, origin=0) for start, end in spans)
        return edits

    def applied(self, text: str, edits: Sequence[Edit]) -> str:
        """Return the text with the built-in mask in place of each edit, without changing the level that it states.

        Each edit is a range to mask. For example, `password=hunter2` becomes `password=*masked-v1*`.
        """
        edits = [_without_padding(text, edit) for edit in edits]
        masked = edited(text, (_with_mask(edit, BUILT_IN_MASK) for edit in edits))
        if edits and stated_by_line(masked) != stated_by_line(text):
            # A level such as ERROR counts only near the start of a text, and the mask has moved a word into or out of
            # that range. Use masks as long as the secrets instead, so that nothing moves.
            return edited(text, (_with_mask(edit, _mask_of_length(edit.end - edit.start)) for edit in edits))
        return masked

    def _has_clue(self, text: str) -> bool:
        return clue_end(text.encode(errors="replace"), 0) >= 0

    def _find_secrets(self, text: str, path: str) -> tuple[list[Edit], list[Edit]]:
        """Search a text for secrets, without decoding its escapes, and return the ranges to mask as two lists.

        The first has the secrets that follow a name, as in `password=hunter2`. The second has those that are
        recognised by their own pattern, such as a card number. `path` is the name of the text's field, or "".
        """
        # Each search has a clue: a cheap expression that must match for the search to succeed. One pass gives the
        # indices of the matching clues: first one for each of PATTERNS, then _NAMES_CLUE_INDEX and _CARDS_CLUE_INDEX.
        clue_indexes = _clue_set().Match(text.encode(errors="replace")) or ()
        found_by_name = []
        if _NAMES_CLUE_INDEX in clue_indexes:
            found_by_name = [edit for name, edit in name_value_secrets.secrets_in(text) if not self._exempt.has(name)]
        found_by_pattern: list[Edit] = []
        for index in clue_indexes:
            if index < len(PATTERNS):
                found_by_pattern += _matches(index, text)
        if _CARDS_CLUE_INDEX in clue_indexes:
            found_by_pattern += payment_cards.cards_in(text, path)

        # An exempt name also protects a value that was found by its pattern.
        not_exempt = []
        for edit in found_by_pattern:
            preceding_name = name_value_secrets.name_before(text, edit.origin)
            if not self._exempt.has(preceding_name):
                not_exempt.append(edit)
        return found_by_name, not_exempt


def clue_end(data: bytes, position: int) -> int:
    """Return the end of the first *clue* at or after a position, or -1.

    A clue is a match of a cheap pattern, which every line with a secret has. One whose value is evidently empty or
    masked already, as in `"Cookie": ["REDACTED"]`, is skipped.
    """
    while clue := _any_clue_regex().search(data, position):
        position = clue.end()
        # The clue for a JSON name includes its closing quote, which is where this pattern begins.
        if not _EMPTY_OR_MASKED_VALUE.match(data, position - 1):
            return position
    return -1


@cache
def _any_clue_regex() -> Any:
    """Compile all clues into one RE2 expression, which finds the first match of any of them."""
    return re2.compile(("(?m)" + "|".join(f"(?:{clue})" for clue in _CLUES)).encode(), _re2_options())


@cache
def _clue_set() -> Any:
    """Compile an RE2 set that tells in one pass which *clues* a text matches: cheap patterns that hint at a secret."""
    clues = re2.Set.SearchSet(_re2_options())
    for clue in _CLUES:
        clues.Add(f"(?m){clue}".encode())
    clues.Compile()
    return clues


def _re2_options() -> Any:
    """Return the RE2 options with which the clues are compiled."""
    options = re2.Options()
    options.encoding = re2.Options.Encoding.LATIN1  # The clues are ASCII, and this makes the automaton smaller.
    options.never_capture = True
    options.max_mem = RE2_BYTES
    return options


def _matches(index: int, text: str) -> Iterator[Edit]:
    """Yield an edit for each secret that the pattern `PATTERNS[index]` finds in the text.

    Its expression finds candidates in the group `value`, and its `is_secret` rejects the harmless ones.
    """
    pattern = PATTERNS[index]
    for count, match in enumerate(pattern.expression.finditer(text), 1):
        value = match["value"]
        if value and pattern.is_secret(value):
            start, end = match.span("value")
            is_guess = pattern.is_guess and not looks_generated(value)
            yield Edit(start, end, match.start(), is_guess=is_guess)  # The match includes context, such as `Bearer `.
        if count % SLICE_ITEMS == 0:
            checkpoint()  # Let other requests run during a long text.


def _without_padding(text: str, edit: Edit) -> Edit:
    """Shorten a range to mask (an *edit*) so that it leaves out the `=` or `==` at the end of a Base64 value.

    For example, of `c2VjcmV0cw==` only `c2VjcmV0cw` is masked. The padding reveals nothing, and keeping it preserves
    the line's pattern, by which similar messages are grouped.
    """
    tail = text[max(edit.end - 2, edit.start + 1) : edit.end]  # The first character is always masked.
    padding_length = len(tail) - len(tail.rstrip("="))
    return edit._replace(end=edit.end - padding_length)


def _with_mask(edit: Edit, mask: str) -> Edit:
    """Return the edit with `mask` in place of the default MASK. Any quotes around it stay, to keep JSON valid."""
    return edit._replace(replacement=edit.replacement.replace(MASK, mask))


def _mask_of_length(length: int) -> str:
    """Return a mask such as `***1` or `*masked-v1*****`, which replaces a secret without moving the text after it.

    Because of its digit, message patterns treat it as a variable.
    """
    return BUILT_IN_MASK.ljust(length, "*") if length >= len(BUILT_IN_MASK) else "1".rjust(length, "*")
