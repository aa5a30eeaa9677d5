"""Works out which substrings a value must contain to match a search term, so that an index can rule values out.

For a regular expression, it reads the literal parts of the pattern. Requiring too little is safe, because the term
itself is tested afterwards.
"""

import functools
import re
from collections.abc import Iterator
from dataclasses import dataclass

from common.query.conditions import json_array_search
from common.query.conditions.condition_tree import Contains, Equals, HasElement, Regex, Term, Wildcard, WildWord

MOST_WORDS = 16  # limit on the words of one term
DEEPEST = 20  # limit on the groups around a word

# The tokens of RE2's syntax that are understood here. Anything else, such as \x41, \pL or \Q, is a backslash alone.
_TOKEN = re.compile(
    r"""
      (?P<flags>\(\?[-a-zA-Z]*\))
    | (?P<open>\((?:\?P?<[^>]+>|\?[-a-zA-Z]*:)?)
    | (?P<repeat>[*+?]|\{[0-9]+(?:,[0-9]*)?\})
    | (?P<literal>\\[ -/:-@\[-`{-~]|(?![.^$|()\[\\{])[ -~])
    | \[\^?+\]?+(?:\\[^Q]|[^\]\[\\])*\] | \\[dDsSwWbBAzfnrtv] | .
    """,
    re.VERBOSE | re.DOTALL,
)


@dataclass(frozen=True, slots=True)
class Words:
    """A requirement on a value: it contains all of the `items`, or at least one of them.

    An item is a folded word, or a nested requirement. With `needs_all` and no items, every value meets it.
    """

    needs_all: bool
    items: "tuple[str | Words, ...]"

    def __iter__(self) -> Iterator[str]:
        for item in self.items:
            yield from [item] if isinstance(item, str) else item


NO_WORDS = Words(needs_all=True, items=())


@functools.lru_cache(maxsize=1_024)
def required_by(term: Term) -> Words:
    """Return the substrings that every matching value contains after case folding; NO_WORDS if none are known."""
    match term:
        case Contains(text=text) | Equals(text=text):
            return Words(needs_all=True, items=(text,)) if text else NO_WORDS
        case Wildcard(parts=parts) | WildWord(parts=parts):
            longest_parts = sorted(filter(None, parts), key=len)[-MOST_WORDS:]
            return Words(needs_all=True, items=tuple(longest_parts))
        case HasElement(parts=parts):  # The value is a JSON array.
            return Words(needs_all=True, items=("[", *json_array_search.words_of(parts)))
        case Regex(pattern=pattern, digits=digits):
            return Words(needs_all=True, items=(digits,)) if digits else _required_by_pattern(pattern)
    return NO_WORDS


def _required_by_pattern(pattern: str) -> Words:
    """Return the literal substrings that every match of a regular expression contains.

    For example, `fail(ed|ure):` requires "fai" and ":", and either "e" or "ur". A final letter is dropped because an
    accent may follow it. A pattern that is too complex gives NO_WORDS.
    """
    tokens = [token for token in _TOKEN.finditer(pattern) if token.lastgroup != "flags"]
    # A lone backslash or bracket begins syntax that _TOKEN does not know, so the following tokens may be wrong.
    has_unknown_syntax = any(token[0] in ("\\", "[") for token in tokens)
    if has_unknown_syntax or pattern.count("(") > DEEPEST:
        return NO_WORDS
    words = _alternatives(tokens[::-1])
    return words if len(list(words)) <= MOST_WORDS else NO_WORDS


def _alternatives(tokens: list[re.Match[str]]) -> Words:
    """The words of one group of a regular expression: all words of any one of its branches.

    `tokens` is a stack, with the next token last. This pops them up to the group's `)`, or to the end of the pattern.
    """
    branches = []
    branch: list[str | Words] = []  # What the current branch requires so far.
    literal = ""  # The ordinary characters since the last token of another kind.
    while True:
        token = tokens.pop() if tokens else None
        kind = token.lastgroup if token else None
        if token and kind == "literal":
            literal += token[0][-1]  # This drops the backslash of an escaped character.
            continue

        # The literal ends here. Its last character is not certain to occur if a quantifier follows. Nor is a final
        # letter, because folding may join it with a combining mark that follows it in the value.
        if kind == "repeat" or literal[-1:].isalpha():
            literal = literal[:-1]
        if literal:
            branch.append(literal.lower())
        literal = ""

        ends_group = token is None or token[0] == ")"
        if kind == "open":
            group = _alternatives(tokens)
            may_be_absent = bool(tokens) and tokens[-1].lastgroup == "repeat"
            if not may_be_absent:
                branch.append(group)
        elif ends_group or (token and token[0] == "|"):
            branches.append(Words(needs_all=True, items=tuple(branch)))
            branch = []
            if ends_group:
                return Words(needs_all=False, items=tuple(branches))
        # Any other token, such as `.` or `\d`, requires no word.
