"""Speeds up `extract` by splitting each text at the fixed pieces of the template, because RE2 captures slowly.

For the template `user <name> logged in`, it finds "user " and then " logged in", and takes what lies between. A
placeholder ends at the first occurrence of the piece after it. Within one line, a later occurrence never helps, so one
search for each piece suffices. Texts with several lines are left to RE2.
"""

import functools
import re
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from common.query.arrow.columns import only
from common.query.functions.base import CellFunction
from common.query.stages.extract import FirstMatch
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.shortcut_hooks import shortcut_for
from nodes.storage.arrow_batch_exports import interleaved

FEW_TEXTS = 256  # RE2 is faster for fewer texts, because it needs only one call.
SAMPLE_SHARE = 8  # One in so many texts tells whether they repeat.

# Line breaks end a placeholder. The long s is the only letter of a composed text that RE2 folds to an ASCII letter.
_NEEDS_RE2 = ("\n", "\r", "\N{LATIN SMALL LETTER LONG S}")
# A stage has only the expression of its template (`common.formats.extract_pattern_to_regex`). These read it back.
_PIECE = r"(?:[ 0-9A-Za-z]|\\[!-/:-@\[-`{-~])*"
_ANY, _WORD, _LAST_WORD, _REST = ".*?", r"[^ \n]*", r"[^ \r\n]*", r"[^\r\n]*"
_VALUE = "|".join(map(re.escape, (_ANY, _WORD, _LAST_WORD, _REST)))
_PLACEHOLDER = re.compile(rf"(?:\(\?P<(\w+)>({_VALUE})\)|({_VALUE}))({_PIECE})")
_TEMPLATE = re.compile(rf"(?:\(\?m\)\^|(?P<first>{_PIECE}))(?P<placeholders>(?:{_PLACEHOLDER.pattern})+)")
_ZERO = pa.scalar(0, pa.int32())


class _Cut(NamedTuple):
    """Takes the text up to the next `piece`, which is in lower case, or all that is left if that is "".

    Attributes:
        group: gets that text; "" to skip it.
        is_optional: a text without the piece fits too, and is taken to its end.
    """

    group: str
    piece: str
    is_optional: bool = False


@shortcut_for(BatchRows.compute)
def _cut_templates(rows: BatchRows, function: CellFunction, *arguments: pa.Array) -> pa.Array | None:
    if not isinstance(function, FirstMatch) or len(arguments[0]) < FEW_TEXTS or not _cuts_of(function.stage.pattern):
        return None
    return _Cutter(function.stage, rows.budget).of_columns(*arguments)


class _Cutter(FirstMatch):
    """A `FirstMatch` that finds the groups by splitting texts, and uses the regular expression only where it must."""

    def of_columns(self, texts: pa.Array) -> pa.Array:
        """Return the match in each text.

        If most texts differ, skip the search for duplicates that normally comes first.
        """
        if texts.type == pa.string():
            sample = texts[: len(texts) // SAMPLE_SHARE]
            if 2 * len(sample.unique()) > len(sample):  # Finding the different texts would cost more than it saves.
                return self._captured(texts)
        return super().of_columns(texts)

    def _groups(self, texts: pa.Array) -> pa.Array:
        """Return the captured groups of each text, by splitting it at the template's fixed pieces.

        Two cases need the regular expression. A line break ends a placeholder, which splitting ignores. And the archaic
        long s (U+017F) matches "s" in RE2's case folding, but not in the ASCII lower case that is used here.
        """
        if len(texts) < FEW_TEXTS:
            return super()._groups(texts)
        groups = _cut(texts, _cuts_of(self.stage.pattern))

        # Check whether the batch may have such a character at all. Looking only for its first byte is much faster.
        content = strings.content(texts).to_pybytes()
        present = [character for character in _NEEDS_RE2 if character.encode()[:1] in content]
        if not present:
            return groups
        needs_re2 = pc.match_substring_regex(texts, "|".join(present)).fill_null(fill_value=False)
        return pc.if_else(needs_re2, super()._groups(only(texts, needs_re2)), groups)


@functools.lru_cache(maxsize=256)
def _cuts_of(pattern: str) -> list[_Cut]:
    """Translate the regular expression of an `extract` stage back into a list of cuts.

    A cut takes the text up to the next fixed piece. The template `user <name> logged in` gives two: skip up to "user ",
    and capture `name` up to " logged in". Return [] unless the expression was generated from a template that has only
    ASCII characters.
    """
    template = _TEMPLATE.fullmatch(pattern)
    if not template:
        return []

    # The literal start is a cut that captures nothing. Each placeholder then ends at the piece that follows it, except
    # that the last one may take a final word or the rest of the text.
    cuts = [_Cut("", _unescaped(template["first"]))] if template["first"] else []
    placeholders = _PLACEHOLDER.findall(template["placeholders"])
    for number, (group, captured, skipped, piece) in enumerate(placeholders, 1):
        # `value` is the placeholder's regular expression. It is in `captured` if it has the name `group`, and otherwise
        # in `skipped`. `piece` is the fixed text after it.
        value = captured or skipped
        if (value == _ANY and piece) or (value == _WORD and piece == " "):
            cuts.append(_Cut(group, _unescaped(piece)))
        elif value in (_LAST_WORD, _REST) and not piece and number == len(placeholders):
            cuts.append(_Cut(group, " " if value == _LAST_WORD else "", is_optional=True))
        else:  # No template gives this combination, so it is a hand-written `regexp`.
            return []
    return cuts


def _unescaped(piece: str) -> str:
    return re.sub(r"\\(.)", r"\1", piece).lower()


def _cut(texts: pa.Array, cuts: list[_Cut]) -> pa.Array:
    """Apply the cuts to each text, and return a struct array of the groups, with null where a text does not fit.

    Each cut takes the text up to its fixed `piece`, ignoring case. A cut at "user " and one named `name` at " logged"
    turn "User ann logged in" into {"name": "ann"}.
    """
    bounds = strings.bounds(texts)
    # What is left of each text lies between these byte positions, in the buffer that all texts share.
    starts, ends = bounds[:-1], bounds[1:]
    fits = texts.is_valid()
    groups = {}
    for number, cut in enumerate(cuts):
        # The value stops where the piece is found, or else at the end of the text.
        stops = ends
        if cut.piece:
            rests = _between(texts, starts, ends) if number else texts
            distances = pc.find_substring(pc.ascii_lower(rests), cut.piece)
            is_found = pc.and_kleene(fits, pc.greater_equal(distances, _ZERO))
            stops = pc.if_else(is_found, pc.add(starts, distances), ends)
            if not cut.is_optional:
                fits = is_found
        if cut.group:
            groups[cut.group] = _between(texts, starts, stops)

        # Continue after the piece, but not beyond the end of the text.
        starts = pc.min_element_wise(pc.add(stops, pa.scalar(len(cut.piece), pa.int32())), ends)
    return pa.StructArray.from_arrays(list(groups.values()), names=list(groups), mask=pc.invert(fits))


def _between(texts: pa.Array, starts: pa.Array, stops: pa.Array) -> pa.Array:
    """Return a different slice of each text, given by its positions in the array's data buffer.

    Arrow's own slicing takes the same bounds for all texts, so this builds an array over the same buffer with new
    offsets.
    """
    # An Arrow string array needs adjacent values. The offsets start 0, stop 0, start 1, stop 1 and so on describe an
    # array of slices with the gaps between them, of which every second element is then taken.
    _, offsets = interleaved(starts, stops).buffers()
    with_gaps = pa.Array.from_buffers(pa.string(), 2 * len(texts) - 1, [None, offsets, texts.buffers()[2]])
    return with_gaps.take(pa.arange(0, len(with_gaps), 2))
