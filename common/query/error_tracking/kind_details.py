"""Spells the details that divide a kind into parts, and finds the kinds of which a kind is a part.

A detail is appended as `; Label: value`, as in `Timeout at http.py:call; Caller: cart.py:pay; Host: bank.example`. A
kind without its last details is its *ancestor*. A mark or a filter on a kind also covers the kinds that descend from
it, so it keeps its meaning when a release appends a further detail.

Users' text cannot pass for a detail. A pattern is in lower case, and any other text goes through `escaped`.
"""

from typing import Literal, get_args

from common.text.lazy_regex import lazy_regex

Label = Literal["Folder", "Cause", "Context", "Caller", "Host", "Logged as"]

VALUE_CHARACTERS = 100
# Precedes each detail. It is also valid for RE2.
SEPARATOR = f"; (?:{'|'.join(get_args(Label))}): "
BEFORE_WORDS = "; Logged as: "  # See `own_words.py`.

ALL_PARTS = "; *"  # After a kind, it names all kinds that descend from that one, but not the kind itself.

_SEPARATOR = lazy_regex(SEPARATOR)


def detail(label: Label, value: str) -> str:
    """Return the text to append to a kind, such as `; Host: bank.example`. An empty value gives ""."""
    value = " ".join(value.split())[:VALUE_CHARACTERS].rstrip()
    return f"; {label}: {escaped(value + ' ')[:-1]}" if value else ""


def escaped(text: str) -> str:
    """Put anything that looks like the start of a detail into lower case."""
    return _SEPARATOR.sub(lambda match: match[0].lower(), text) if "; " in text else text


def ancestors(kind: str) -> list[str]:
    """Return the kinds of which a `@record(kind)` is a part, the nearest first. The last one has no details.

    `A; Caller: b; Host: c` gives `["A; Caller: b", "A"]`, and `A` gives `[]`.
    """
    if "; " not in kind:
        return []
    return [kind[: match.start()] for match in _SEPARATOR.finditer(kind)][::-1]


def lineage(kind: str) -> list[str]:
    """Return a kind and then its ancestors. A mark or a filter on any of them covers the kind."""
    return [kind, *ancestors(kind)]


def covering_names(kind: str) -> list[str]:
    """Return the names by which a mark or a filter covers a kind. `A; Host: b` gives itself, `A; *` and `A`."""
    return [kind, *(name for ancestor in ancestors(kind) for name in (ancestor + ALL_PARTS, ancestor))]


def split(kind: str) -> tuple[str, str]:
    """Divide a kind before its first detail. The second half is "" if it has none."""
    match = _SEPARATOR.search(kind) if "; " in kind else None
    return (kind[: match.start()], kind[match.start() :]) if match else (kind, "")


def parsed(kind: str) -> tuple[str, dict[str, str]]:
    """Return a kind without its details, and the value of each detail by its label."""
    base, *values = _SEPARATOR.split(kind)
    labels = (separator.strip(";: ") for separator in _SEPARATOR.findall(kind))
    return base, dict(zip(labels, values, strict=True))
