"""Defines where a log line may state a duration: in a field such as `response_time_ms`, or in its text.

The report of changes reads these durations to find slowdowns, and the index sums them up for each kind of message.
"""

import re
from functools import lru_cache
from typing import NamedTuple

from common.query.syntax.quoting import quoted
from common.text.lazy_regex import lazy_regex

AMOUNT = "[0-9][0-9.]* ?(?:[mµu]?s|sec|seconds)"

# This is matched against the words of a field's name, such as "response time ms".
_DURATION_NAME = lazy_regex(
    r"(?:\b(?:took|elapsed|duration|dur|latency|runtime|(?:request|response|resp|total|exec\w*|query) ?time|time taken)"
    r"(?: (?:[mun]?s|\w*seconds|secs?|millis|micros|nanos))?|^(?:(?:time |total |response )?ms|rt|seconds))$"
)


class TextDuration(NamedTuple):
    """A place for a duration in the text of a line.

    Attributes:
        field: gets the duration in a query that reads several places at once.
        pattern: an RE2 expression with the group `duration`.
        normalised_text: an RE2 expression that the normalised form of such a text matches, unless it has escapes.
        needs: only lines with this field count; "" for all lines.
    """

    field: str
    pattern: str
    normalised_text: str
    needs: str = ""

    @property
    def stage(self) -> str:
        """The stage that writes `field`."""
        pattern = self.pattern.replace("<duration>", f"<{self.field}>")
        return f"| regexp {quoted(pattern)} "


IN_TEXT = TextDuration("threefold_in_text", f"[ =(](?P<duration>{AMOUNT})(?:$|[ ,.)])", "[0.] ?[mµu]?s")
# This is nginx's `$request_time`, which no format names.
AFTER_AGENT = TextDuration("threefold_after_agent", '" (?P<duration>[0-9]+[.][0-9]{3})(?:$| )', '" 0[.]0', "agent")
TEXT_DURATIONS = (IN_TEXT, AFTER_AGENT)


@lru_cache(1_024)
def is_duration_name(field: str) -> bool:
    return bool(_DURATION_NAME.search(words_of(field)))


def words_of(name: str) -> str:
    """Split a field name into lowercase words: "responseTime_ms" gives "response time ms"."""
    return re.sub(r"[\W_]+|(?<=[a-z])(?=[A-Z])", " ", name).lower()
