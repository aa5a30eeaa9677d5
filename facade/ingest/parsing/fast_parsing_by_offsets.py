"""Speeds up the parsing of collected files, by cutting the fields of similar lines out at known offsets (*slicing*).

Lines are similar if they have the same *normalised text*, in which each digit is 0 and each long hexadecimal id is
replaced by a filler: `took=47ms` becomes `took=00ms`. Once such a text has occurred a few times, `field_offset_plans`
parses one line in full and derives a *plan* for the others. Any line without a plan is parsed as usual.
"""

import re
from collections import Counter
from collections.abc import Hashable, Mapping
from functools import cached_property
from typing import Any

from common.formats.line_prefixes import MAY_HAVE_PREFIX
from common.formats.timestamps import Timestamps
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.parsing.field_offset_plans import ID_FILLER, LinePlan, Planner, Span
from facade.ingest.parsing.format_choice import FormatChoice
from facade.ingest.parsing.record_text_parser import SlicedLine
from facade.ingest.stream_label_caches import BoundedCache

LONGEST_LINE = 512  # in characters; longer lines are seldom similar to others
SIGHTINGS = 5  # A plan costs as much as parsing two lines, so it is made only after this many similar ones.
COUNTED_TEXTS = 16_384  # limit on the normalised texts whose occurrences are counted
PART_CHARACTERS = 20  # Each field and each check of a plan counts as so many characters in the cache.

_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"000000000")
_HEX_LETTERS_TO_ZERO = bytes.maketrans(b"abcdefABCDEF", b"0" * 12)
_HEX_LETTERS_TO_A = bytes.maketrans(b"bcdefBCDEF", b"aaaaaAAAAA")
_SHORTEST_ID = b"0" * 10
# An id is a whole word that is neither a number nor a part of a pair's name.
_ID = re.compile(
    rb"[ \[(<=/](?:[0a-f]{8}(?:-[0a-f]{4}){3}-[0a-f]{12}|(?=0*+[a-fA-F])[0a-fA-F]{10,}+)(?![^ \])>:,])",
)


class PlanCache:
    """The plans of all files, which are kept between requests.

    Attributes:
        pins: by file and normalised text, the ranges of a line whose exact text selects one of several plans.
        plans: by the same key together with the text in those ranges.
        sightings: by the hash of such a key, how many lines have had no plan.
    """

    def __init__(self) -> None:
        self.pins = BoundedCache[Hashable, tuple[Span, ...]]()
        self.plans = BoundedCache[Hashable, LinePlan | bool]()  # False if the line cannot have a plan
        self.sightings = Counter[int]()


_CACHE = PlanCache()


class LineSlicer:
    """Slices the lines of one file. `shared` are its fields, and the other arguments are as for `LineReader`.

    Attributes:
        sliced: the results for the lines of the current step, by line.
    """

    def __init__(
        self,
        timestamps: Timestamps,
        most_fields: int,
        defaults: Mapping[str, Any],
        formats: FormatChoice,
        shared: Mapping[str, Any],
    ) -> None:
        self._timestamps = timestamps
        self._most_fields = most_fields
        self._defaults = defaults
        self._formats_of_upload = formats
        self._shared = shared
        self.sliced: dict[str, SlicedLine] = {}

    def slice(self, lines: list[str], *, may_have_markers: bool) -> None:
        """Extract the fields of those lines that have a *plan*, and replace the contents of `sliced` with the results.

        A plan gives the offsets of the fields in all lines with the same *normalised text*, in which each digit is 0.
        So `took=12ms` and `took=47ms` share one. Plans for frequent lines are made along the way. `may_have_markers` is
        false if no line contains the *marker* (a telltale substring) of a built-in format.
        """
        self.sliced.clear()
        formats = self._formats
        if not formats.detected and not may_have_markers:  # Without a format or a prefix, reading by column is faster.
            lines = list(filter(MAY_HAVE_PREFIX.match, lines))
        if formats.may_apply({}, (), lines):  # A format that the user has chosen has rules of its own.
            return
        file_key = (formats.catalog, formats.detected, self._settings)
        for line in lines:
            if len(line) > LONGEST_LINE or not line.isascii():
                continue
            checkpoint()

            # Lines share a plan if they have the same settings, normalised text and markers.
            normalised = _normalise(line)
            formats_with_marker = formats.catalog.marked(line) if may_have_markers else ()
            key = (file_key, normalised, *formats_with_marker)

            # *Pins* are ranges in which the actual digits matter, such as the host `web-1`. Their text joins the key.
            pins = _CACHE.pins.get(key)
            pinned_key = _key_with_pinned_text(key, pins, line) if pins else key
            plan = _CACHE.plans.get(pinned_key)
            if plan is None and _is_frequent(pinned_key):
                plan = self._make_and_cache_plan(line, normalised, key)

            # The cache may also say that such lines have no plan.
            if isinstance(plan, LinePlan) and (sliced := plan.apply(line, self._timestamps)):
                self.sliced[line] = sliced

    # These are made on demand, because most chunks of a quiet file are too short to be sliced.

    @cached_property
    def _formats(self) -> FormatChoice:
        return self._formats_of_upload.within(self._shared)

    @cached_property
    def _settings(self) -> str:
        """Everything besides the formats on which the fields of a line depend."""
        return repr((self._most_fields, self._defaults, self._shared))

    @cached_property
    def _planner(self) -> Planner:
        return Planner(self._timestamps, self._most_fields, self._defaults, self._formats, self._shared)

    def _make_and_cache_plan(self, line: str, normalised: bytes, shape_key: Hashable) -> LinePlan | None:
        """Parse a line in full, and cache its *plan*: the offsets at which similar lines have their fields.

        Return the plan, or None if the line cannot have one. `normalised` is the line with digits and ids made uniform,
        and `shape_key` is equal for similar lines, such as `web-1 took=12ms` and `web-2 took=47ms`.

        A plan may be valid only for lines with exactly the same text in some ranges (its *pins*), such as the host
        `web-1`. So one cache maps `shape_key` to those ranges. Another maps `shape_key` plus the text in them to the
        plan, or to False if such lines cannot have one.
        """
        plan = self._planner.plan(line, normalised)
        pinned_ranges = plan.pins if plan else ()

        cache_entry_size = len(line) + len(self._settings)  # `shape_key` holds the normalised line and the settings.
        _CACHE.pins.put(shape_key, pinned_ranges, cache_entry_size)
        if plan:
            cache_entry_size += PART_CHARACTERS * (len(plan.fields) + len(plan.checks))
        plan_key = _key_with_pinned_text(shape_key, pinned_ranges, line) if pinned_ranges else shape_key
        _CACHE.plans.put(plan_key, plan or False, cache_entry_size)  # None would look like a cache miss.
        return plan


def _normalise(line: str) -> bytes:
    """Make a line's digits and hexadecimal ids uniform, keeping all offsets: `took=47ms` gives `took=00ms`."""
    normalised = line.encode().translate(_DIGITS_TO_ZERO)
    may_have_id = _SHORTEST_ID in normalised.translate(_HEX_LETTERS_TO_ZERO)
    return _ID.sub(_normalise_id, normalised) if may_have_id else normalised


def _normalise_id(match: re.Match[bytes]) -> bytes:
    """Replace a matched hexadecimal id with filler bytes, so that lines that differ only in such ids become equal.

    The match is a separator followed by the id, whose digits are all 0 already. With `#` for ID_FILLER, `=c0f00e00b0`
    becomes `=a#########`. Hyphens stay. The first character becomes `0`, `a` or `A`, because whether it is a digit or a
    letter decides whether the id may be parsed as a name.
    """
    text = match[0]
    separator_and_first = text[:2].translate(_HEX_LETTERS_TO_A)
    filler = text[2:].translate(_HEX_LETTERS_TO_ZERO).replace(b"0", ID_FILLER)
    return separator_and_first + filler


def _key_with_pinned_text(key: Hashable, pins: tuple[Span, ...], line: str) -> Hashable:
    """Return the cache key of a line's plan: `key`, extended by the line's exact text in the ranges `pins`.

    Pins are the ranges in which digits matter. For example, the hosts `web-1` and `web-2` get separate plans.
    """
    return (key, pins, *[line[start:end] for start, end in pins])


def _is_frequent(key: Hashable) -> bool:
    """Count a line that has no plan, and return True for every SIGHTINGS-th one with this key.

    So a plan that the cache has evicted is not remade at once.
    """
    sightings = _CACHE.sightings
    if len(sightings) >= COUNTED_TEXTS:
        sightings.clear()
    code = hash(key)
    sightings[code] += 1
    return sightings[code] % SIGHTINGS == 0
