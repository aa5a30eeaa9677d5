"""Masks the quoted text and regular expressions in a query, so that rewrite rules cannot change them.

`hidden` moves their ASCII characters to a private-use plane of Unicode, where no pattern sees a letter, a space or an
operator. `revealed` undoes that. The other functions add or remove quotes.
"""

import json
import re

import re2

_PLANE = 0xF0000
_HIDE = {code: _PLANE + code for code in range(128)}
_REVEAL = {moved: code for code, moved in _HIDE.items()}
_LITERAL = re.compile(r'(?s)(")((?:[^"\\]|\\.)*+)(")|([\w)]!?~)([^\s")`\'](?:\S*[^\s)])?)()')


def hidden(text: str) -> str:
    """Mask the contents of each quoted string, and of each unquoted regular expression after `~`."""

    def hide(match: re.Match[str]) -> str:
        # The pattern has three groups for each of its two cases, and those of the other case are None.
        opening, content, closing = (group for group in match.groups() if group is not None)
        return opening + content.translate(_HIDE) + closing

    return _LITERAL.sub(hide, text)


def revealed(text: str) -> str:
    return text.translate(_REVEAL)


def content(value: str) -> str:
    """A typed value without its quotes. Its escapes stay."""
    return revealed(value.removeprefix('"').removesuffix('"'))


def phrase(text: str) -> str:
    """A text in quotes."""
    return json.dumps(revealed(text), ensure_ascii=False)


def regex(pattern: str) -> str:
    """A regular expression in quotes. Unlike in a phrase, backslashes are not doubled."""
    return '"' + re.sub(r'(?<!\\)"', r'\\"', revealed(pattern)) + '"'


def whole_pair(pair: str) -> str:
    """The regular expression that finds a pair such as `user=eve` in a text, but not `user=evelyn`."""
    return rf"(?:^|[^\w.-]){re2.escape(revealed(pair))}(?:$|[^\w.-]|\.(?:$|\s))"
