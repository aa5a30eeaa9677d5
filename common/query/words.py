"""Finds the words that a value must contain to pass a term, so that an index of words can rule values out."""

import functools
import re
from collections.abc import Iterator
from dataclasses import dataclass

from common.query import arrays
from common.query.tree import Contains, Equals, HasElement, Regex, Term, Wildcard, WildWord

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
    """All or any of some folded words and groups of them. All of none is no condition."""

    needs_all: bool
    items: "tuple[str | Words, ...]"

    def __iter__(self) -> Iterator[str]:
        for item in self.items:
            yield from [item] if isinstance(item, str) else item


NO_WORDS = Words(needs_all=True, items=())


@functools.lru_cache(maxsize=1_024)
def required_by(term: Term) -> Words:
    """The words that every value which passes a term contains after folding."""
    match term:
        case Contains(text=text) | Equals(text=text):
            return Words(needs_all=True, items=(text,) if text else ())
        case Wildcard(parts=parts) | WildWord(parts=parts):
            return Words(needs_all=True, items=tuple(sorted(filter(None, parts), key=len)[-MOST_WORDS:]))
        case HasElement(parts=parts):
            return Words(needs_all=True, items=("[", *arrays.words_of(parts)))
        case Regex(pattern=pattern):
            tokens = [token for token in _TOKEN.finditer(pattern) if token.lastgroup != "flags"]
            if all(token[0] not in ("\\", "[") for token in tokens) and pattern.count("(") <= DEEPEST:
                words = _alternatives(tokens[::-1])
                return words if sum(1 for _ in words) <= MOST_WORDS else NO_WORDS
    return NO_WORDS


def _alternatives(tokens: list[re.Match[str]]) -> Words:
    """Consume reversed tokens up to the end of a group."""
    branches, items, literal = [], list[str | Words](), ""
    while True:
        token = tokens.pop() if tokens else None
        if token and token.lastgroup == "literal":
            literal += token[0][-1]
            continue
        # The last character may be repeated, and a letter may be folded together with a combining mark after it.
        if literal[-1:].isalpha() or (token and token.lastgroup == "repeat"):
            literal = literal[:-1]
        items += filter(None, [literal.lower()])
        literal = ""
        if token and token.lastgroup == "open":
            group = _alternatives(tokens)
            if not (tokens and tokens[-1].lastgroup == "repeat"):
                items.append(group)
        elif not token or token[0] in ("|", ")"):
            branches.append(Words(needs_all=True, items=tuple(items)))
            items = []
            if not token or token[0] == ")":
                return Words(needs_all=False, items=tuple(branches))
