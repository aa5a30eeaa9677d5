"""Finds a term that seems to exclude some records, but does not, such as `-env:production`.

That term negates a word which no line has, so it holds for every record. A search then only shows too much, but an
erasure or a drop would remove the very records that its author wants to spare.
"""

import re

from common.query.conditions.condition_tree import Condition
from common.query.syntax.conditions import KEYWORD_END
from common.query.syntax.split_query_text import PipelineReader

EXPLANATION = (  # It follows the term.
    "does not exclude what it seems to. Exclude values with -env=production or env!=(production, staging), and a text "
    'with -"db:5432".'
)

_FIELD = r"@?[^\W\d][\w.-]*+"
_NAME = rf"(?:@\w+\(\w+\)|{_FIELD})"
_TYPOGRAPHIC_QUOTE = "[“”„‘’]"  # noqa: RUF001 (word processors and chats insert these)
_NEGATED_WORD = re.compile(
    rf"""(?x)
    (?:{_FIELD}|"{_FIELD}") \s* : (?![/\\:]) \s* (?!(?:AND|OR|NOT){KEYWORD_END}|-) [^\s)|]  # env:production, not a URL
    | (?!@(?:record|error|shape)\() {_FIELD} (?: \( [^\s()]* \) | \[ [^\s\]]* \] )+ [\w.]* [!=~<>]  # lower(env)=a
    | [$.]+ {_FIELD} [!=~<>]  # $env=production
    | @(?:record|error)\([^()]*\) (?!\s*[!=~<>:])  # a name without a test
    | (?:'|{_TYPOGRAPHIC_QUOTE}) \w  # 'production'
    """
)
_NEGATION_AS_WORD = re.compile(rf"(?:-|not)\s+{_NAME}\s*[=~<>]")  # as in `- env=production`
_ALTERNATIVE_WORDS = re.compile(r"\w+(?:\|\w+)+")  # as in `production|staging`
# One value that looks like several, as in `env=production,staging`, or like a quoted text.
_DOUBTFUL_VALUE = re.compile(rf'{_NAME}\s*(?P<operator>[!=]?=)\s*(?:[^\s"(),|]+[,|]|{_TYPOGRAPHIC_QUOTE})')


def doubtful_exclusion(query: str, *, has_topics: bool) -> str:
    """Return the first term of a valid query that fails to exclude what it seems to, or "" if there is none."""
    reader = _ExclusionReader(query, has_topics=has_topics)
    return "" if reader.read().mistake else reader.doubtful_term


class _ExclusionReader(PipelineReader):
    """Parses a query, and notes the first doubtful term."""

    doubtful_term = ""

    def _term(self) -> Condition:
        start = self.position
        condition = super()._term()
        if self.doubtful_term or not self.schema.is_open:  # A condition on columns has no words.
            return condition
        typed = self._query[start : self.position]
        value = _DOUBTFUL_VALUE.match(typed)
        excludes_value = value and self.is_negated != (value["operator"] == "!=")
        if excludes_value or (self.is_negated and _ALTERNATIVE_WORDS.fullmatch(typed)):
            self.doubtful_term = typed
        elif word := (_NEGATED_WORD if self.is_negated else _NEGATION_AS_WORD).match(self._query, start):
            self.doubtful_term = word[0] + re.split(r"[\s)]", self._query[word.end() :], maxsplit=1)[0]
        return condition
