"""Finds words that stand where a source's other lines have their level, but that give their own line none.

Such lines are often the rare errors of a log, so the newest lines may have none of them. The sample therefore only
shows the level's *place*, and a search of its own finds the lines that have another word there.
"""

import re
from collections import Counter
from collections.abc import Iterable, Sequence

import re2

from common.formats.ansi_colours import without_colours
from common.formats.level_words import POSTGRESQL_DETAILS
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import Message, fields_of
from common.query.levels.log_level_from_fields import NAMES, is_usual, spelling
from facade.analysis.log_sources.parsing_remedies import EXAMPLE_CHARACTERS, Remedy, toml_string
from facade.analysis.log_sources.reparse_sample_lines import SampledLine, read_again
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.parsing.format_choice import FormatChoice

PLACES = 3  # A source's lines may have several layouts. The most frequent ones are searched.
NAMED_WORDS = 5
COLUMNS = 12  # limit on those before a level, which keeps the expression small
START_CHARACTERS = 150  # of a line are searched for its level

_WORD = re.compile(r"[^\W\d_]{2,}")
# Unicode's classes of letters would make an expression too large for a query.
_CAPITALS = r"[A-Z\x{c0}-\x{ffff}]{2,}"
_ANY_CASE = r"[A-Za-z\x{c0}-\x{ffff}]{2,}"
_NO_LEVELS = {"DETAIL", "HINT", "QUERY", "CONTEXT", "LOCATION", "STATEMENT", "BACKTRACE", *POSTGRESQL_DETAILS}
_NO_LEVELS |= {"UTC", "GMT", "AM", "PM"}  # These follow the time in a line of another layout.
_POSTGRESQL_PLACE = rf"^\d[^\n]*?[ :>\]](?P<level>{_CAPITALS}):  "  # Its prefix varies from line to line.


class LevelPlaces:
    """Where the sampled lines of a source have their level: in fields, or at places in the text."""

    def __init__(self, lines: Sequence[SampledLine]) -> None:
        levelled = [line for line in lines if line.has_level]
        self._fields = sorted({name for line in levelled for name in line.stored_fields if is_usual(name)})[:PLACES]
        places = Counter(filter(None, map(_place_in, levelled)))
        self._places = [place for place, _ in places.most_common(PLACES)]

    def query(self) -> str:
        """Return the terms that select the lines without a level that have a word in a place, or "" if none can."""
        if self._fields:  # `level` in a query is the derived one, so the caller must look at the fields.
            return "-level=*"
        terms = [f'msg~"{place}"' for place in self._places]
        return f"-level=* ({' OR '.join(terms)})" if terms else ""

    def remedy(self, messages: Iterable[Message], formats: FormatChoice, format_name: str) -> Remedy | None:
        """Return the advice that names the unknown words in some messages that `query` has selected, if any.

        A message is skipped if the current `formats` find its level, because it was only stored before they existed.
        """
        words = Counter[str]()
        example = example_place = ""
        for message in messages:
            checkpoint()
            word, place = self._word_in(message)
            may_be_level = word.isalpha() and word not in _NO_LEVELS
            if may_be_level and not read_again(message.msg, fields_of(message.fields), formats).level:
                words[word] += 1
                if not example:
                    example, example_place = without_colours(message.msg).partition("\n")[0], place
        if not words:
            return None

        named = [word for word, _ in words.most_common(NAMED_WORDS)]
        levels = ", ".join(f'{toml_string(word)} = "{NAMES.get(spelling(word), "error")}"' for word in named)
        advice = (
            f"Some lines have {', '.join(named)} where the others have their level. They get no level, so searches for"
            " errors miss them. If the word is a level, give the service a table in [formats] with the right levels:"
            f" levels = {{ {levels} }}"
        )
        if example_place:
            advice += f" and extras = [{toml_string(example_place)}]"
        return Remedy(
            kind="level",
            advice=f"{advice}.",
            config="",
            format=format_name,
            example=example[:EXAMPLE_CHARACTERS],
            query="",
            command="",
            is_important=True,
            levels={},
        )

    def _word_in(self, message: Message) -> tuple[str, str]:
        """Return the word in the level's place, or "", and the expression for that place unless it is a field."""
        fields = fields_of(message.fields)
        for name in self._fields:
            value = fields.get(name)
            if isinstance(value, str) and _WORD.fullmatch(value[:START_CHARACTERS]):
                return value[:START_CHARACTERS], ""
        for place in self._places:
            if match := re2.search(place, _start_of(message.msg)):
                return match["level"], place
        return "", ""


def _place_in(line: SampledLine) -> str:
    """Return an RE2 expression for any word at the place where a line has its level, or "" if that is unclear.

    The place is the number of blank-separated columns before the word, and the punctuation around it.
    """
    start = _start_of(line.text)
    for word in _WORD.finditer(start):
        is_postgresql = start.startswith(":  ", word.end()) and start[0].isdigit()
        if is_postgresql:
            return _POSTGRESQL_PLACE
        if NAMES.get(spelling(word[0])) == line.level:
            break
    else:
        return ""

    *columns, before = re.split(r"\s+", start[: word.start()])
    after = start[word.end() : word.end() + 1].strip()
    is_capitals = not any(map(str.islower, word[0]))
    fits_any_sentence = not is_capitals and not before and not after
    if fits_any_sentence or len(columns) > COLUMNS:
        return ""
    # A line without the timestamp of the others is rather the rest of a message.
    first = r"\S*\d\S*\s+" if columns and any(map(str.isdigit, columns[0])) else ""
    others = len(columns) - bool(first)
    lead = r"\S*" + re2.escape(before[-1]) if before else ""
    end = re2.escape(after) if after else r"(?:\s|$)"
    return rf"^{first}(?:\S+\s+){{{others}}}{lead}(?P<level>{_CAPITALS if is_capitals else _ANY_CASE}){end}"


def _start_of(text: str) -> str:
    return without_colours(unwrapped(text)[0])[:START_CHARACTERS].partition("\n")[0]
