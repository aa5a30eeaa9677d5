"""Finds *copies* of masked values: other places in the same record where such a value appears without its name.

For example, once `token=k3Jd8sLq0` is masked, the same token in `retrying with k3Jd8sLq0` must be masked too. The
results are *edits*: ranges of a text with their replacement.
"""

from collections.abc import Iterable, Iterator

from common.query.levels.log_levels import LEVELS
from common.text.lazy_regex import lazy_regex
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.filters.decoding_escapes import MOST_LAYERS, outer_layer, readings
from facade.ingest.filters.find_secrets_by_name import SCHEME
from facade.ingest.filters.secret_search import MASK, QUOTED_MASK, Edit, in_source, merged

WORD_CHARACTERS = 8  # a shorter value is taken for a copy only as a whole word
LONG_CHARACTERS = 16  # a shorter value that consists of words may as well name a service or a user
FEW_VALUES = 100  # up to this number, a search for each value is faster than a look-up at each position
MOST_LENGTHS = 64  # If a prefix has parts of more lengths than this, its longest value is assumed to match.
COMPARED_CHARACTERS = 256  # Only this much of a value is compared, or long values would take quadratic time.
POSITIONS_PER_CHECKPOINT = 1_024

# Innocent text has these by chance, as it has single characters and small numbers.
_COMMON_WORDS = frozenset(("true", "false", "null", "none", "nil", "warning", MASK, *LEVELS))
_SMALL_NUMBER = lazy_regex(r"\d\d")
_WORD_START = lazy_regex(r"(?<![^\W_])(?<!\d[-.:/])")  # 100 is not a word in 10.0.0.100, nor 2026 in a date
_WORD_END = lazy_regex(r"(?![^\W_]|[-.:/]\d)")
# Cells of CSV or TSV: one word with or without quotes, any text in quotes, and any text between two separators.
_CELLS = (
    lazy_regex(r'(?:\A|(?<=[,;|\t]))[ "]*+(?P<value>[^\s,;|"]++)[ "]*+(?=[,;|\t]|\Z)'),
    lazy_regex(r'(?:\A|(?<=[,;|\t])) *+"(?P<value>(?:[^"]|""){1,64})" *+(?=[,;|\t]|\Z)'),
    *(lazy_regex(rf"(?<![^{separator}]) *+(?P<value>[^{separator}]*[^ {separator}])") for separator in ",;|\t"),
)
_NOT_IN_WORDS = lazy_regex(r"[^A-Za-z._ -]")
_BEFORE_MEMBER = lazy_regex(r'(?<!\\)": ?\Z')  # the end of a name in JSON


class Copies:
    """Searches texts for a set of secret values. The time grows with a text's length, but not with their number.

    Args:
        found: the values that were masked.
        short: further values, which are searched only as whole cells of a CSV row.

    Attributes:
        values: the spellings that are searched everywhere. Very common ones, such as `true`, are not among them.
    """

    def __init__(self, found: Iterable[str], short: Iterable[str] = ()) -> None:
        # A value may also appear decoded, quoted for CSV, or without `Bearer`. Common spellings such as `true` would
        # match by chance, so they go into `_common`, which is only compared with whole cells of CSV.
        spellings = {spelling for value in set(found) for spelling in _spellings(value) if spelling.strip()}
        self.values = {spelling for spelling in spellings if not _is_common(spelling)}
        self._common = (spellings - self.values).union(*map(_spellings, short))
        # This index is built only for many values. The *prefix* of a value is its first WORD_CHARACTERS, which are
        # looked up at each position of a text. Its *part* is its first COMPARED_CHARACTERS, which are then compared.
        self._lengths: dict[str, set[int]] = {}  # by prefix, the lengths of the parts that begin with it
        self._longest_by_prefix: dict[str, int] = {}  # the length of the longest value
        self._longest_by_part: dict[str, int] = {}
        if len(self.values) > FEW_VALUES:
            # The longest value comes last, so its length remains in the two maps.
            for value in sorted(self.values, key=len):
                prefix, part = value[:WORD_CHARACTERS], value[:COMPARED_CHARACTERS]
                self._lengths.setdefault(prefix, set()).add(len(part))
                self._longest_by_prefix[prefix] = self._longest_by_part[part] = len(value)
        self._prefix_lengths = set(map(len, self._lengths))

    def edits(self, text: str, depth: int = 0) -> list[Edit]:
        """Return the edits that mask each occurrence of the values in a text, even in escaped form."""
        if not self.values:
            return []
        edits = [_edit(text, start, end) for start, end in self._spans(text)]
        if depth < MOST_LAYERS and (layer := outer_layer(text)):
            edits += in_source(layer, text, self.edits(layer.decode(text), depth + 1))
        return edits

    def edits_of_cells(self, row: str) -> list[Edit]:
        """Return the ranges to mask in a CSV row, where a short or common secret such as `42` fills a whole cell.

        `edits` ignores such values, because they occur by chance. But a row does not name its cells, so this is the
        only way to find the value of a masked column. A text that looks like JSON is not a row.
        """
        if not self._common or row.startswith(("{", "[")):
            return []
        cells = (cell for cell_of in _CELLS for cell in cell_of.finditer(row) if cell["value"] in self._common)
        return merged(Edit(*cell.span("value"), cell.start()) for cell in cells)

    def _spans(self, text: str) -> Iterator[tuple[int, int]]:
        """Yield the start and end of each occurrence of a value in the text.

        A few values are searched one by one. With many, each position of the text is looked up in the index of
        prefixes.
        """
        if len(self.values) <= FEW_VALUES:
            for value in filter(text.__contains__, self.values):
                yield from ((start, start + len(value)) for start in places(value, text))
            return

        # After a match, skip the characters that were compared. Only the first COMPARED_CHARACTERS of a value are, so
        # another value may still begin in the rest of a long match.
        compared_until = 0
        for start in range(len(text)):
            if start >= compared_until:
                # Find the indexed prefixes that begin here, and then the longest value that has one of them.
                prefixes = {text[start : start + length] for length in self._prefix_lengths} & self._lengths.keys()
                length = max((self._longest_at(text, start, prefix) for prefix in prefixes), default=0)
                if length:
                    compared_until = start + min(length, COMPARED_CHARACTERS)
                    yield start, min(start + length, len(text))
            if not (start + 1) % POSITIONS_PER_CHECKPOINT:
                checkpoint()

    def _longest_at(self, text: str, start: int, prefix: str) -> int:
        """Return the length of the longest value that begins with `prefix` and occurs at `start`, or 0.

        Values are indexed by their first few characters (the *prefix*), and compared only by their first
        COMPARED_CHARACTERS (the *part*). `_lengths` has the lengths of the parts for each prefix.
        """
        # With too many lengths to compare, assume the longest value. That may mask too much, but never too little.
        if len(self._lengths[prefix]) > MOST_LENGTHS:
            return self._longest_by_prefix[prefix]

        # Otherwise cut the text at each possible length, and look those parts up.
        longest = 0
        for length in self._lengths[prefix]:
            part = text[start : start + length]
            if part in self._longest_by_part and _is_copy(part, text, start):
                longest = max(longest, self._longest_by_part[part])
        return longest


def is_long(value: str) -> bool:
    """True for a value that hardly equals another one by chance."""
    return len(value) >= (WORD_CHARACTERS if _NOT_IN_WORDS.search(value) else LONG_CHARACTERS)


def places(value: str, text: str) -> Iterator[int]:
    """Yield each position at which a non-empty value occurs in a text. A short value must be a whole word."""
    start = text.find(value)
    while start >= 0:
        if _is_copy(value, text, start):
            yield start
        start = text.find(value, start + len(value))


def _is_copy(value: str, text: str, start: int) -> bool:
    """False if a short value at a position is only a part of a word."""
    if len(value) >= WORD_CHARACTERS:
        return True
    return bool(_WORD_START.match(text, start) and _WORD_END.match(text, start + len(value)))


def _is_common(value: str) -> bool:
    return len(value.strip()) == 1 or value.lower() in _COMMON_WORDS or bool(_SMALL_NUMBER.fullmatch(value))


def _spellings(value: str) -> Iterator[str]:
    """A value as it was found, decoded, as in a cell of CSV, and without a scheme such as `Bearer`."""
    yield from readings(value)
    yield value.replace('"', '""')
    if scheme := SCHEME.match(value):
        yield value[scheme.end() :]


def _edit(text: str, start: int, end: int) -> Edit:
    """The edit for a copy. In place of a number of JSON, the mask needs quotes."""
    is_member = text[end : end + 1] in ",}" and _BEFORE_MEMBER.search(text, max(start - 4, 0), start)
    return Edit(start, end, start, QUOTED_MASK if is_member else MASK)
