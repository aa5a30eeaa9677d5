"""Guesses a line format from sample lines, by finding where their timestamp and their level stand.

`GET /v1/sources` proposes such a draft for a log that no known format reads. For example, lines like `24/11/2026
08:00:01 [W] disk full` give the pattern `<time> [<level>] <msg>` and the time layout `%d/%m/%Y %H:%M:%S`. In a pattern,
`<_>` stands for a word that is skipped. This module does no I/O.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from common.formats.ansi_colours import without_colours
from common.formats.line_prefixes import program_lines
from common.formats.lines.format_schema import FormatDescription
from common.formats.unwrap_inner_message import unwrapped
from common.query.levels.log_level_from_fields import NAMES
from facade.ingest.cooperative_yielding import checkpoint

PREFIX_CHARACTERS = 160  # Only this many characters at the start of a line are searched for a time and a level.
PREFIX_WORDS = 8
WORDS_BEFORE_TIME = 4  # A time after more words than this is probably part of the message.

_LEVELS = NAMES | {
    **dict.fromkeys(("t", "v", "trc", "vrb", "finer", "finest"), "trace"),
    **dict.fromkeys(("d", "dbg", "deb", "debu", "fine"), "debug"),
    **dict.fromkeys(("i", "n", "inf", "note"), "info"),
    **dict.fromkeys(("w", "wrn", "war"), "warn"),
    **dict.fromkeys(("e", "err", "erro"), "error"),
    **dict.fromkeys(("f", "c", "ftl", "crt", "fata"), "fatal"),
}
_ORDINARY_WORDS = ("http", "config", "success", "fail", "exception")  # They are levels only in a field of that name.
_MONTH = "(?i:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6}"
_TIME = re.compile(
    r"(?P<weekday>(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]{0,6},? )?"
    rf"(?P<date>(?:\d{{1,4}}|{_MONTH})(?:[-/. ]{_MONTH}|[-/.]\d\d?| +\d\d?(?=[, ]))(?:(?:[-/.]|,? )(?:\d{{4}}|\d\d))??"
    r"|20\d{6}|\d{6}(?= \d\d?:| \d{6}))"
    r"(?P<between>[T_:@-]|,? +| [-@|] )(?P<clock>\d\d?[:.-]\d\d[:.-]\d\d|\d\d?:\d\d|\d{6})(?P<fraction>[.,:]\d{1,9})?"
    r"(?P<half> ?[AP]M)?(?P<zone> ?(?:Z|UTC|GMT|[+-]\d\d:?\d\d))?(?P<year> 20\d\d)?(?!\w)",
    re.ASCII,
)
_WORD = re.compile(r"\d\d?:\d\d:[\d.,]*\d|[\w$@#][\w.$@#-]*")
# A letter that is rarely a level, or the name of a value, as in `W:3` and `trace=a1`.
_LABEL = re.compile(r"[TVFCN]\b|\w[:(\[]\d|\w:\\|\w+=|(?i:trace):\w")
_SEPARATOR = re.compile(r"[ -~\t]{0,12}")


class _LinePrefix(NamedTuple):
    """What was recognised at the start of one line.

    Attributes:
        pattern: the line's template, such as `<time> [<level>] <msg>`.
        layouts: the strptime formats that could parse its timestamp.
        level: its word for the level, or "".
        is_level_certain: whether that word is certainly a level, even if all lines have the same one.
    """

    pattern: str
    layouts: tuple[str, ...]
    level: str
    is_level_certain: bool


def drafts(texts: Sequence[str], all_texts: Sequence[str]) -> Iterator[FormatDescription]:
    """Yield candidate line formats for `texts`: their most common prefix pattern, with up to three time layouts.

    The caller must test them. `all_texts` includes the lines that already parse, which help to find the level's column.
    """
    column = _level_column(all_texts)
    prefixes = [prefix for text in texts if (prefix := _parse_prefix(text, column))]
    if not prefixes:
        return

    # Take the most common pattern, and map each level word that was seen, such as `W`, to its level.
    ((pattern, _),) = Counter(prefix.pattern for prefix in prefixes).most_common(1)
    words = {prefix.level for prefix in prefixes if prefix.level}
    if any(len(word) == 1 for word in words):
        # The levels are single letters. Add debug, info, warning and error, because the sample may lack some of them.
        words |= set("DIWE")
    levels = {word: _LEVELS[word.lower()] for word in sorted(words)} if "<level>" in pattern else {}

    # A date such as 03/04 fits several layouts, so yield a draft for each. "" stands for lines without a time.
    layouts = Counter(layout for prefix in prefixes if prefix.pattern == pattern for layout in prefix.layouts)
    for layout in [layout for layout, _ in layouts.most_common(3)] or [""]:
        yield FormatDescription(pattern=(pattern,), time=layout, levels=levels)


def first_line_of(text: str) -> str:
    """Return the first line of a record as its program wrote it, without wrappers, prefixes and colours."""
    inner_text, _wrapper_fields = unwrapped(text)
    first_line, _, _ = without_colours(inner_text).partition("\n")
    # A prefix may be ambiguous, so `program_lines` returns several readings of the line, the most likely one first.
    return program_lines(first_line)[0]


def time_near_start(text: str) -> re.Match[str] | None:
    """Find a date and time among the first words of a record. The match's positions refer to `first_line_of(text)`."""
    line = first_line_of(text)[:PREFIX_CHARACTERS]
    words = islice(_WORD.finditer(line), WORDS_BEFORE_TIME + 1)
    # Try each word as the start of a time, and return the first match.
    return next(filter(None, (_TIME.match(line, word.start()) for word in words)), None)


def layouts_for(value: str) -> tuple[str, ...]:
    """Return the strptime formats that could parse `value`, or () unless all of it is a date and a time."""
    time = _TIME.fullmatch(value)
    return _layouts_of(time) if time else ()


def _level_column(texts: Sequence[str]) -> int | None:
    """Return the index of the word that most likely holds the log level in these lines, or None if none does.

    Other words may look like a level, such as the thread in `T:812`. So positions are ranked by how many lines have a
    level there, then by whether it varies, and then by whether it is spelled out.
    """
    ranks = {}
    for column in range(PREFIX_WORDS):
        checkpoint()
        prefixes = [prefix for text in texts if (prefix := _parse_prefix(text, column)) and prefix.level]
        words = {prefix.level for prefix in prefixes}
        varies = len({_LEVELS[word.lower()] for word in words}) > 1

        # A column qualifies if some line clearly has a level there, or if most lines have one and it varies.
        if any(prefix.is_level_certain for prefix in prefixes) or (varies and 2 * len(prefixes) > len(texts)):
            is_spelled_out = any(len(word) > 1 for word in words)
            # The share of lines is rounded to none, half or all, so that the later criteria decide between similar
            # shares.
            ranks[column] = (round(2 * len(prefixes) / len(texts)), varies, is_spelled_out, len(prefixes))
    return max(ranks, key=ranks.__getitem__, default=None)


def _parse_prefix(text: str, level_word_index: int | None) -> _LinePrefix | None:
    """Turn the first words of a line into a pattern such as `<time> <_> [<level>] <msg>`.

    Each word becomes `<time>`, `<level>` or `<_>`, and the separators between them are kept. Only the word at the index
    `level_word_index` can be the level. The message begins after the last time or level. Return None if neither is
    found with a word after it.
    """
    line = first_line_of(text)[:PREFIX_CHARACTERS]

    pattern_so_far = ""
    pattern_before_message = ""
    time_layouts: tuple[str, ...] = ()
    level = ""
    is_level_certain = False
    position = 0
    for word_index in range(PREFIX_WORDS):
        word = _WORD.search(line, position)
        if not word:
            break
        gap = line[position : word.start()]
        if not _SEPARATOR.fullmatch(gap):
            break
        separator = re.sub(" +", " ", gap)
        if pattern_so_far.endswith(("<time>", "<level>")):
            # The message may begin here. Punctuation that is attached to its first word, such as `[`, belongs to it.
            pattern_before_message = pattern_so_far + re.sub(r"(?<=\s)\S+\Z", "", separator)

        # Only the first timestamp counts, and only near the start of the line. It may span several words.
        may_be_time = not time_layouts and word_index <= WORDS_BEFORE_TIME
        time = _TIME.match(line, word.start()) if may_be_time else None
        if time:
            time_layouts = _layouts_of(time)
            pattern_so_far += f"{separator}<time>"
        elif word_index == level_word_index and _is_level(word[0]):
            level = word[0]
            is_set_off = _is_set_off_like_level(level, gap, pattern_so_far)
            # A certain level is trusted even if all lines have the same one. _LABEL matches doubtful words, as in `W:3`
            # or `trace=a1`.
            is_level_certain = is_set_off and not _LABEL.match(line, word.start())
            pattern_so_far += f"{separator}<level>"
        else:
            pattern_so_far += f"{separator}<_>"
        position = time.end() if time else word.end()
    if not pattern_before_message:
        return None
    return _LinePrefix(f"{pattern_before_message}<msg>", time_layouts, level, is_level_certain)


def _is_set_off_like_level(word: str, gap: str, pattern_before: str) -> bool:
    """Check whether a word such as `error` is set off like a level, instead of being part of a sentence.

    `gap` is the text between it and the previous word, and `pattern_before` is the pattern of all earlier words.
    """
    follows_start_or_time = not pattern_before or pattern_before.endswith("<time>")
    follows_punctuation_or_padding = gap not in ("", " ")
    return follows_start_or_time or follows_punctuation_or_padding or word.isupper()


def _is_level(word: str) -> bool:
    return word.lower() in _LEVELS and word.lower() not in _ORDINARY_WORDS and (len(word) > 1 or word.isupper())


def _layouts_of(time: re.Match[str]) -> tuple[str, ...]:
    """Return the strptime formats that could parse a timestamp matched by _TIME, the most common first."""
    # Build the time of day, such as `%H:%M:%S`, and append what follows it: a fraction, AM or PM, a zone, a year.
    clock = time["clock"]
    clock = "%H%M%S" if clock.isdigit() else _with_directives(clock, ("%I" if time["half"] else "%H", "%M", "%S"))
    if (time["fraction"] or "").startswith(":"):  # A fraction after a point or a comma needs no directive.
        clock += ":%f"
    for part, directive in (("half", "%p"), ("zone", "%z")):
        if time[part]:
            clock += f" {directive}" if time[part].startswith(" ") else directive
    if time["year"] and not re.search(r"\d{4}", time["date"]):
        clock += " %Y"

    # Put the weekday and each possible layout of the date in front of it.
    weekday = _with_directives(time["weekday"] or "", ("%a",))
    between = re.sub(" +", " ", time["between"])
    return tuple(f"{weekday}{date}{between}{clock}" for date in _date_layouts(re.sub(" +", " ", time["date"])))


def _date_layouts(date: str) -> list[str]:
    """Return the strptime formats that could parse a date, such as `%d/%m/%Y` and `%m/%d/%Y` for `03/04/2026`."""
    if date.isdigit():
        return ["%Y%m%d" if len(date) == len("20261124") else "%y%m%d"]
    first, second, *rest = re.findall(r"\w+", date)
    has_long_year = bool(rest) and len(rest[0]) == len("2026")
    year = "%Y" if has_long_year else "%y"
    month = "%b" if second.isalpha() else "%m"

    # List the possible orders of the parts. A leading year or month name settles it; a small number does not.
    if len(first) == len("2026") and first.isdigit():
        orders = [("%Y", month, "%d")]
    elif first.isalpha():
        orders = [("%b", "%d", year)]
    else:
        orders = [("%d", month, year)]
        if second.isdigit():
            orders.append(("%m", "%d", year))
        if rest and not has_long_year:
            orders.append(("%y", month, "%d"))
    return [_with_directives(date, order) for order in orders]


def _with_directives(text: str, directives: Sequence[str]) -> str:
    """Replace each number and word by the next strptime directive, so that "24/11" becomes "%d/%m"."""
    remaining = iter(directives)
    return re.sub(r"\w+", lambda _: next(remaining), text)
