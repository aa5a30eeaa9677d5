"""Finds the parts of a text that must be masked: the values of the configured names, and matches of the patterns.

    user=ann password=hunter2  ->  user=ann password=[masked]

A text is searched as it is, and again after each layer of escapes is decoded. Each JSON string is searched as a text of
its own, so that a pattern means the same for it as for the field that is parsed from it, and the JSON stays valid. The
result is a list of *edits*: ranges of the original text with their replacements.
"""

import re
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache, partial
from typing import Any, NamedTuple

from common.config.drop_and_mask_validation import VALUE_GROUP
from common.query.conditions.condition_tree import NUMBER, compiled
from common.text.lazy_regex import lazy_regex
from common.topics import plain_and_strict
from facade.ingest.cooperative_yielding import SLICE_ITEMS, checkpoint
from facade.ingest.encoding.fields import json_of
from facade.ingest.filters.decoding_escapes import (
    BACKSLASHES,
    COLOURS,
    MOST_LAYERS,
    Escaping,
    Locator,
    outer_layer,
    readings,
)
from facade.ingest.filters.find_secrets_by_name import Names, name_expression

MASK = "[masked]"
QUOTED_MASK = f'"{MASK}"'  # in place of a number of JSON
PATH_CHARACTERS = 256  # of the dotted name of a member; a masked name is shorter
CACHED_CHARACTERS = 40  # names and short values repeat, and a call of RE2 takes microseconds

_SURROGATE = lazy_regex("[\ud800-\udfff]")
_JSON_START = lazy_regex(
    r"""\{\s*+"
    | \[(?!"[\w.-]++"\][ ]?=)        # but not the index of env["name"] = "x",
        (?!\S{1,300}:\w++\]=>)\s*+["{]  # nor ["name":protected]=> of var_dump
    | \A\[(?=[-\d\[])                  # an array of numbers or arrays, as the value of a field
    """,
    re.VERBOSE,
)
_NAME_BEFORE = lazy_regex(r'([\w.-]++)"? ?[:=] ?\Z')  # `user=` of `user={"email": "x"}`
_JSON_TOKEN = lazy_regex(
    r"""\s*+(?:
        "(?P<string>(?>(?:[^"\\]++|\\.?)*))
        (?: "\s*+(?P<colon>:)            # the string is a name,
          | "(?=\s*+(?:[,\]}]|\Z))       # or a value,
          | \Z                           # or truncated
        )
        | (?P<open>[\[{])
        | (?P<close>\}|\](?![a-z]))      # Go's []string is not JSON
        | ,
        | (?P<scalar>[^\s,"\\\[\]{}]++)  # a number, true, false, null, or any other word
    )""",
    re.DOTALL | re.VERBOSE,
)
_NUMBER = lazy_regex(NUMBER)
# Finds the anchors of an RE2 expression. It also matches what only resembles one, in order to skip that.
_ANCHOR = lazy_regex(
    r"""(?P<no_anchor>
        \\Q.*?(?:\\E|\Z)                         # literal text: \Q^\E
        | \\[pP]\{[^}]*\}                        # a class of Unicode: \p{^Greek}
        | \\[^Az]                                # an escape: \$
        | \[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]])*\]  # a class: [^$[:^alpha:]]
    )
    | \\[Az] | [$^]""",
    re.DOTALL | re.VERBOSE,
)


class Edit(NamedTuple):
    """Replaces the characters from `start` to before `end`. `origin` is the start of their name or their match.

    `is_guess` says that only their position suggests a secret, so the same characters elsewhere in the record stay.
    """

    start: int
    end: int
    origin: int
    replacement: str = MASK
    is_guess: bool = False


class AlwaysMasked(str):
    """A masked value whose copies are masked however short it is. It stands without a name, or has a strict one."""

    __slots__ = ()


class _Member(NamedTuple):
    """A JSON member that is being scanned, with its dotted name.

    If it or an enclosing member is masked, `origin` is the position of that name in the text. Otherwise it is None.
    `is_strict` is True if one of those names is strict. `position` is where its own `name` is. The outermost one
    has no `parent`, and its name is not in the text.
    """

    path: str
    origin: int | None
    is_strict: bool = False
    name: str = ""
    position: int = 0
    parent: "_Member | None" = None


class Masks:
    """Searches texts for the names and patterns that a topic masks. Both have been validated with the configuration.

    Attributes:
        names: all names, for testing the name of a field.
        strict_names: the names that are masked even in doubt; see `common.topics.STRICT`.
    """

    is_built_in = False

    def __init__(self, names: Sequence[str], patterns: Sequence[str]) -> None:
        """Compile the patterns, and derive the *clues*: cheap expressions that rule out most texts."""
        plain, strict = plain_and_strict(names)
        names = [*plain, *strict]
        self.names = Names(names)
        self.strict_names = Names(strict)
        self._plain_names = Names(plain, only_keys=True)
        self._patterns = [compiled(pattern, captures=True) for pattern in patterns]

        # A pattern such as `"pin":"[0-9]+"` describes JSON text, so it is also tried on fields that are already
        # decoded.
        self._member_patterns = [regex for regex in self._patterns if '"' in regex.pattern and ":" in regex.pattern]
        # Every text with something to mask matches a clue. A pattern's clue is the pattern without its anchors (`^`,
        # `$`), because a whole record is searched at once. The group `no_anchor` keeps lookalikes such as `[^a]`.
        clues = [_ANCHOR.sub(lambda part: part["no_anchor"] or "(?:)", pattern) for pattern in patterns]
        # With a pattern for JSON text, any member is a clue, because the line may have been spaced differently.
        clues += ['":'] if self._member_patterns else []

        # The clue for a name is its last segment, in any case: `email` for `user.email`.
        clues += [f"(?i){name_expression(name.rpartition('.')[2].strip('*'))}" for name in names]

        try:
            self._clues = [compiled("|".join(f"(?:{clue})" for clue in clues))]
        except ValueError:  # together they are too large
            self._clues = list(map(compiled, clues))
        self._has_clue_cached = lru_cache(maxsize=2_048)(self._has_clue)

    def may_match(self, text: str, path: str = "") -> bool:  # noqa: ARG002 (the built-in masks use the path)
        """False if no part of a text has something to mask. This is much faster than `edits`."""
        return self._has_clue_cached(text) if len(text) <= CACHED_CHARACTERS else self._has_clue(text)

    def _has_clue(self, text: str) -> bool:
        """Check whether any of the cheap clue expressions matches the text, before or after decoding its escapes."""
        for reading in readings(text):
            data = reading.encode(errors="replace")
            for clue in self._clues:
                if clue.search(data):
                    return True
        return False

    def protects(self, name: str) -> bool:  # noqa: ARG002 (the built-in masks use the name)
        """Check whether a field stays readable even if its value equals a secret found elsewhere in the record.

        Configured masks exempt no field. The built-in masks override this, so that `service=postgres` stays readable
        beside `password=postgres`.
        """
        return False

    def applied(self, text: str, edits: Sequence[Edit]) -> str:
        """Apply edits, which must already be `merged`, to a text."""
        return edited(text, edits)

    def match_member(self, path: str, value: object) -> bool:
        """Check whether a pattern that was written for JSON text, such as `"pin":"[0-9]+"`, covers a decoded field.

        The field is encoded again for this test, with and without a space after the colon.
        """
        if not self._member_patterns:
            return False
        name, encoded = json_of(path.rpartition(".")[2]), json_of(value)

        # A match counts only if it begins in the name (`origin` is its start) and reaches into the value.
        for start in (f"{name}:", f"{name}: "):
            if any(
                edit.origin < len(name) and edit.end > len(start)
                for edit in _matches(self._member_patterns, start + encoded)
            ):
                return True
        return False

    def edits(self, text: str, found: list[str], path: str = "", depth: int = 0) -> list[Edit]:
        """The edits that mask a text, in any order. They may overlap.

        Args:
            text: a line, or the value of a field.
            found: a list to which the values that the edits replace are appended.
            path: the dotted name of that field.
            depth: the number of layers of escapes that have been decoded.
        """
        if depth > MOST_LAYERS:  # it cannot be searched to its end, so all of it is masked
            return [Edit(0, len(text), 0)]
        if outer_layer(text) is COLOURS:  # they go first: they may stand inside a name, a value or the syntax of JSON
            return in_source(COLOURS, text, self.edits(COLOURS.decode(text), found, path, depth + 1))

        # The strings of JSON are searched as texts of their own.
        json_scan = _JsonScan(self, text, found, depth)
        json_scan.search_all(path)

        # Then search the whole text, by names and by patterns. A result is already covered if its `origin` (the start
        # of the name or match) lies in one of those strings. The origin of a name may be the quote before it, so the
        # next position is tested.
        named, matched = self._find_secrets(text, path)
        outside_json = [edit for edit in named if not json_scan.has_string_at(edit.origin + 1)]
        matched = [edit for edit in matched if not json_scan.has_value_at(edit.origin)]
        found += (text[edit.start : edit.end] for edit in outside_json if not edit.is_guess)
        found += (AlwaysMasked(text[edit.start : edit.end]) for edit in matched if not edit.is_guess)
        edits = json_scan.edits + outside_json + matched
        for name_start, start, end in self.strict_names.values_in(text):
            if not json_scan.has_string_at(name_start + 1):
                found.append(AlwaysMasked(text[start:end]))
                edits.append(Edit(start, end, name_start))

        # The text outside those strings may hide more behind escapes, such as %3D in a URL. Decode one layer, search
        # again, and let `in_source` map the positions back.
        rest = json_scan.without_strings()
        layer = outer_layer(rest)
        if layer:
            decoded = layer.decode(rest)
            if self.may_match(decoded):
                edits += in_source(layer, rest, self.edits(decoded, found, path, depth + 1))
        return edits

    def _find_secrets(self, text: str, path: str) -> tuple[list[Edit], list[Edit]]:  # noqa: ARG002 (as in `may_match`)
        """Search a text as it is, without decoding its escapes, and return two lists of ranges to mask (*edits*).

        The first has the values that follow a plain name, and the second the matches of the configured patterns.
        `path`, the name of the text's field, is used only by the subclass for built-in masks.
        """
        found_by_name = [Edit(start, end, name_start) for name_start, start, end in self._plain_names.values_in(text)]
        return found_by_name, list(_matches(self._patterns, text))


class _JsonScan:
    """Searches the JSON in a text. It may stand anywhere, and may be truncated.

    Attributes:
        edits: the result.
    """

    def __init__(self, masks: Masks, text: str, found: list[str], depth: int) -> None:
        self._masks = masks
        self._text = text
        self._secret_values = found
        self._depth = depth
        self._starts: list[int] = []  # where the content of each string starts
        self._strings: list[tuple[int, bool]] = []  # its end, and whether it is a value instead of a name
        self.edits: list[Edit] = []

    def search_all(self, path: str) -> None:
        """Search each object or array in the text. `path` is the dotted name of the field that has this text."""
        position = 0
        while opening := _JSON_START.search(self._text, position):
            start = opening.start()

            # `outer` is the member whose value this JSON is. Its second item is None unless all of that value must be
            # masked; it is then the position of the masked name, or 0 for the field's own name.
            outer = _Member(path, 0 if self._masks.names.has(path) else None, self._masks.strict_names.has(path))
            name = _NAME_BEFORE.search(self._text, max(position, start - 64), start)
            if name:  # in `user={"email": "x"}`, the member is user.email
                outer = self._member(outer, name[1], name.start())
            position = self._scan(start, outer)

    def has_string_at(self, position: int) -> bool:
        index = bisect_right(self._starts, position) - 1
        return index >= 0 and position <= self._strings[index][0]

    def has_value_at(self, position: int) -> bool:
        """True if a position is inside a string that is a value."""
        index = bisect_right(self._starts, position) - 1
        return index >= 0 and position < self._strings[index][0] and self._strings[index][1]

    def without_strings(self) -> str:
        """The text with blanks in place of the strings that have been searched."""
        blanks = (
            Edit(start, end, 0, " " * (end - start))
            for start, (end, _) in zip(self._starts, self._strings, strict=True)
        )
        return edited(self._text, blanks)

    def _scan(self, position: int, member: _Member) -> int:
        """Search the object or array at `position`, and return where it ends or stops being valid JSON.

        `member` is the member whose value it is. During the scan, it is always the member that the next value belongs
        to.
        """
        parents: list[_Member] = []  # the member of each open object or array
        count = 0
        earlier_strings = len(self._starts)
        while token := _JSON_TOKEN.match(self._text, position):
            position = token.end()
            if token["open"]:
                parents.append(member)
            elif token["close"]:
                parents.pop()
                if not parents:
                    return position
                member = parents[-1]
            elif token["string"] is not None:
                # A string before a colon is a name, and any other is a value. Record its range and which of the two it
                # is, and search it. A name then becomes the member of the next value.
                self._starts.append(token.start("string"))
                self._strings.append((token.end("string"), not token["colon"]))
                self._search(token, "string", _Member("", None) if token["colon"] else member)
                if token["colon"]:
                    member = self._member(parents[-1], BACKSLASHES.decode(token["string"]), token.start("string") - 1)
            elif token["scalar"] not in (None, "null"):
                self._search(token, "scalar", member)
            count += 1
            if not count % SLICE_ITEMS:
                checkpoint()
        if position < len(self._text):  # it only resembles JSON, so its strings must also be searched as plain text
            del self._starts[earlier_strings:], self._strings[earlier_strings:]
        return position

    def _member(self, parent: _Member, name: str, position: int) -> _Member:
        path = (f"{parent.path}.{name}" if parent.path else name)[-PATH_CHARACTERS:]
        is_masked_here = parent.origin is None and self._masks.names.has(path)
        is_masked = is_masked_here or parent.origin is not None
        is_strict = parent.is_strict or (is_masked and self._masks.strict_names.has(path))
        member = _Member(path, parent.origin, is_strict, name, position, parent)
        return member._replace(origin=_start_of_names(member, self._masks.names.has)) if is_masked_here else member

    def _search(self, token: re.Match[str], group: str, member: _Member) -> None:
        """Add the *edits* (ranges to mask) for one JSON value, which is the group "string" or "scalar" of `token`.

        `member` has the value's dotted name. If that name or an enclosing one is masked, its `origin` is the position
        of that name, and otherwise None.
        """
        source = token[group]
        if not source:
            return
        start, end = token.span(group)
        is_escaped = group == "string" and "\\" in source
        value = BACKSLASHES.decode(source) if is_escaped else source
        # A number or a boolean must become a string when it is masked, or the JSON would be invalid.
        needs_quotes = group == "scalar" and (value in ("true", "false") or _NUMBER.fullmatch(value))
        if member.origin is not None:  # its name or an outer one is masked, so all of the value is
            self._secret_values.append(AlwaysMasked(value) if member.is_strict else value)
            self.edits.append(Edit(start, end, member.origin, QUOTED_MASK if needs_quotes else MASK))
        elif self._masks.may_match(value, member.path):
            # Search the value as a text of its own. Then quote a masked scalar, or map the edits back to the escaped
            # source.
            edits = self._masks.edits(value, self._secret_values, member.path, self._depth + 1)
            if edits and needs_quotes:
                edits = [Edit(0, len(value), 0, f'"{edited(value, merged(edits))}"')]
            elif is_escaped:
                edits = in_source(BACKSLASHES, source, edits)
            for edit in edits:  # from positions in the value to positions in the whole text
                origin = start + edit.origin
                if not edit.origin and member.parent and self._masks.may_match("", member.path):  # secret by its name
                    origin = _start_of_names(member, partial(self._masks.may_match, ""))
                self.edits.append(Edit(start + edit.start, start + edit.end, origin, edit.replacement))


def _start_of_names(member: _Member, is_secret: Callable[[str], bool]) -> int:
    """Return the position of the outermost name that is needed to recognise a member, as `user` is for `user.email`."""
    path = member.name
    while member.parent and member.parent.parent and len(path) < PATH_CHARACTERS and not is_secret(path):
        member = member.parent
        path = f"{member.name}.{path}"
    return member.position


def merged(edits: Iterable[Edit]) -> list[Edit]:
    """Sort edits by position, and combine those that overlap into one."""
    result: list[Edit] = []
    for edit in sorted(edits, key=lambda edit: (edit.start, -edit.end)):
        if result and edit.start < result[-1].end:
            last = result[-1]
            result[-1] = Edit(last.start, max(last.end, edit.end), min(last.origin, edit.origin), last.replacement)
        else:
            result.append(edit)
    return result


def edited(text: str, edits: Iterable[Edit]) -> str:
    """Apply edits, which must already be `merged`, to a text."""
    pieces: list[str] = []
    position = 0
    for edit in edits:
        pieces += text[position : edit.start], edit.replacement
        position = edit.end
    return "".join(pieces) + text[position:]


def in_source(layer: Escaping, source: str, edits: list[Edit]) -> list[Edit]:
    """Convert the edits of a decoded text into edits of the text with its escapes.

    `layer` is the type of escapes, and `source` is the text before decoding. If `pw%3Dabc` was decoded to `pw=abc`, the
    range 3 to 6 becomes 5 to 8. The replacement is escaped too, so that its quotes do not end an enclosing string.
    """
    if not edits:
        return edits
    span = Locator(layer, source).span

    def escaped(replacement: str) -> str:
        if layer is BACKSLASHES:
            replacement = replacement.replace("\\", "\\\\")
        return replacement.replace('"', layer.quote)

    converted = []
    for edit in edits:
        start, _ = span(edit.start)
        _, end = span(edit.end - 1)
        origin, _ = span(edit.origin)
        converted.append(Edit(start, end, origin, escaped(edit.replacement)))
    return converted


def _matches(patterns: Sequence[Any], text: str) -> Iterator[Edit]:
    """Yield an edit (a range to mask) for each non-empty match of the RE2 patterns.

    If a pattern has a group named `value`, only that is masked: `pin=(?P<value>[0-9]+)` keeps `pin=`.
    """
    # ASCII is searched as bytes, which spares RE2's wrapper the conversion of positions. In other texts, lone
    # surrogates are replaced, because the wrapper cannot encode them.
    searched = text.encode() if text.isascii() else _SURROGATE.sub("?", text)
    for pattern in patterns:
        group = pattern.groupindex.get(VALUE_GROUP, 0)
        for count, match in enumerate(pattern.finditer(searched), 1):
            start, end = match.span(group if match.start(group) >= 0 else 0)
            if start < end:
                yield Edit(start, end, match.start())
            if not count % SLICE_ITEMS:
                checkpoint()
