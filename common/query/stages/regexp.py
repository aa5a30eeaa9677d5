"""The stage `regexp`, which is `extract` with a regular expression for a template."""

import re

from common.query.stages.extract import FIELD_NAME, Extract, parse_pattern
from common.query.syntax.stages import StageParser
from common.query.tree import Subject

# What opens a group in RE2's syntax, and everything in which a parenthesis is an ordinary character.
_REGEXP_TOKEN = re.compile(
    rf"\\Q.*?(?:\\E|\Z)|\\.|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+\]|\(\?P?<(?P<name>{FIELD_NAME})>|\((?!\?)",
    re.DOTALL,
)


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
    names: list[str] = []

    def rewritten(token: re.Match[str]) -> str:
        if token[0] == r"\C":
            raise ValueError(r"\C may split a character")
        if token["name"]:
            names.append(token["name"])
            return f"(?P<g{len(names) - 1}>"
        return "(?:" if token[0] == "(" else token[0]

    pattern = _REGEXP_TOKEN.sub(rewritten, pattern)
    if not names:
        raise ValueError("it has no group with a name")
    return Extract(source, pattern, tuple(names))
