r"""Translates the two notations with which users extract fields from a text into RE2 expressions.

They are templates, such as `took <ms>ms`, and regular expressions with named groups, such as `took (?P<ms>\d+)ms`. Both
query stages and line formats use them. A field's name need not be a valid group name, so the groups of the result are
called g0, g1 and so on, and the fields' names are returned beside it.
"""

import re
from collections.abc import Container, Mapping

FIELD_NAME = r"[^\W\d][\w.-]{0,127}"

_SKIPPED = ("_", "*")  # placeholders that make no field
# What opens a group in RE2's syntax, and everything in which a parenthesis is an ordinary character.
_REGEXP_TOKEN = re.compile(
    rf"\\Q.*?(?:\\E|\Z)|\\.|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+\]|\(\?P?<(?P<name>{FIELD_NAME})>|\((?!\?)",
    re.DOTALL,
)


def regexp_expression(pattern: str) -> tuple[str, tuple[str, ...]]:
    """Rewrite a user's regular expression so that its named groups are g0, g1 and so on, and no others capture.

    Returns: the new expression, and the original name of each group.

    Raises: ValueError with the reason, for example if it has no named group.
    """
    names: list[str] = []

    def rewritten(token: re.Match[str]) -> str:
        """Rename a named group to its number, make a plain group non-capturing, and keep any other token."""
        if token[0] == r"\C":
            raise ValueError(r"\C may split a character")
        if token["name"]:
            names.append(token["name"])
            return f"(?P<g{len(names) - 1}>"
        return "(?:" if token[0] == "(" else token[0]

    pattern = _REGEXP_TOKEN.sub(rewritten, pattern)
    if not names:
        raise ValueError("it has no group with a name")
    return pattern, tuple(names)


def template_expression(
    template: str, values: Mapping[str, str] | None = None, blank: str = " ", optional: Container[str] = ()
) -> tuple[str, tuple[str, ...]]:
    """Translate a template such as `took <ms>ms` to an RE2 expression, and the field name of each of its groups.

    A placeholder ends at the first occurrence of the text after it, and never includes a line break. An invalid
    template raises ValueError with the reason.

    Args:
        template: literal text with `<name>` placeholders. `<_>` and `<*>` skip text.
        values: the expressions for placeholders that should match something more specific.
        blank: the expression for a space in the template.
        optional: if the last placeholder is one of these, a line may end before the space in front of it.
    """
    # A final ` <_>` or ` <*>` only skips the rest of the line, so it is dropped. Its blank stays.
    template = re.sub(r"(?<= )<[_*]>\Z", "", template)
    prefix, *pieces = re.split(rf"<({FIELD_NAME}|\*)>", template)
    placeholders = list(zip(pieces[::2], pieces[1::2], strict=True))  # Each name with the text that follows it.

    # A template that begins with a placeholder is anchored at the start of a line.
    pattern = _literal(prefix, blank) if prefix else "(?m)^"
    names: list[str] = []
    for number, (name, following) in enumerate(placeholders, 1):
        is_last = number == len(placeholders)
        if not (following or is_last):
            raise ValueError("two placeholders need text between them")

        value, end = _value_and_end_regexes(following, blank, is_last=is_last)
        if values and name in values and following:
            value = values[name]
        if name not in _SKIPPED:
            value = f"(?P<g{len(names)}>{value})"
            names.append(name)

        # Move the preceding blank into an alternative, so that the line may end instead.
        if name in optional and not following and pattern.endswith(blank):
            pattern = pattern.removesuffix(blank)
            value = rf"(?:{blank}{value}|\r?$)"
        pattern += value + end
    if not names:
        raise ValueError("it has no <name>")
    return pattern, tuple(names)


def _value_and_end_regexes(text_after: str, space_regex: str, *, is_last: bool) -> tuple[str, str]:
    """Return two regular expressions: one for a placeholder's value, and one for the literal text that ends it.

    In the template `took <ms>ms`, `text_after` is "ms", and the result is (".*?", "ms"). `space_regex` replaces each
    space in that text. `is_last` says that this is the template's last placeholder.
    """
    if is_last and not text_after:  # the rest of the line
        return r"[^\r\n]*", ""
    if is_last and text_after == " ":  # a word, which may also end the line
        return r"[^ \r\n]*", ""
    end_regex = _literal(text_after, space_regex)
    if text_after == " ":
        return r"[^ \n]*", end_regex  # This means the same as `.*?` here, but RE2 need not backtrack.
    return ".*?", end_regex


def _literal(text: str, blank: str) -> str:
    return re.sub(r"[!-/:-@\[-`{-~]", r"\\\g<0>", text).replace(" ", blank)
