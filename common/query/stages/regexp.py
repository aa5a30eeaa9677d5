"""The stage `regexp`, which makes a field of each named group in a regular expression.

It differs from `extract` only in its syntax, so it adds an `Extract` stage to the plan.
"""

from common.formats.extract_pattern_to_regex import regexp_expression
from common.query.conditions.condition_tree import Subject
from common.query.stages.extract import Extract, parse_pattern
from common.query.syntax.stage_arguments import StageParser


class Regexp(Extract, frozen=True):
    """Only the syntax is its own: a plan has an Extract."""

    keyword = "regexp"
    foreign_names = ("rex",)
    usage = 'regexp "PATTERN" from NAME'
    summary = "makes a field of each named group"
    example = '| regexp "took (?P<ms>[0-9]+)ms" | stats mean(ms)'

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        parse_pattern(parser, from_regexp, '| regexp "took (?P<ms>[0-9]+)ms"', is_raw=True)


def from_regexp(source: Subject, pattern: str) -> Extract:
    """The stage of `| regexp "took (?P<ms>[0-9]+)ms"`; raises ValueError with the reason."""
    return Extract(source, *regexp_expression(pattern))
