"""Represents the corrected query that a server suggests, and turns it into a command that the user can run.

A server adds such a suggestion to a syntax error, or to the answer for a query with a likely mistake.
"""

import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any, Self

PROPERTIES = (
    "hint",
    "suggestion",
    "suggestion_reasons",
    "suggested_parameters",
    "suggestion_is_table",
    "run_suggestion",
    "server_errors_hint",
)

Option = tuple[str, ...]  # of a command line: its name, and its value if it has one


class Suggestion(str):
    """A query that is ready to run; "" if the server has suggested none.

    Attributes:
        parameters: the URL parameters that change with it: `by`, `group`, `of` or `from`.
        is_table: it is a query for `Client.table`.
        may_run: it keeps the meaning of what was typed, and may replace that. Otherwise only offer it.
        hint, reasons: the server's explanation, with and without the query itself.
    """

    parameters: Mapping[str, str] = {}
    is_table: bool = False
    may_run: bool = False
    hint = ""
    reasons = ""

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """The suggestion in a response."""
        suggestion = cls(document.get("suggestion", ""))
        suggestion.parameters = document.get("suggested_parameters", {})
        suggestion.is_table = document.get("suggestion_is_table", False)
        suggestion.may_run = document.get("run_suggestion", False)
        if suggestion:
            suggestion.hint = document.get("hint", "")
            suggestion.reasons = document.get("suggestion_reasons", "")
        return suggestion


NO_SUGGESTION = Suggestion()


def reasons(hint: str, suggestion: Suggestion) -> str:
    """A hint or an error without the suggestion at its end, for a program that shows that in its own way."""
    return hint.replace(suggestion.hint, suggestion.reasons)


def corrected_arguments(suggestion: Suggestion, options: Sequence[Option]) -> list[str]:
    """Return the command-line arguments that run a suggestion: its query, and `options` with its changes applied.

    The query `*` is left out, and one that begins with a minus comes last, after `--`.
    """
    changed = {f"--{name}": value for name, value in suggestion.parameters.items()}
    kept = [option for option in options if option[0] not in changed]
    words = [word for option in (*kept, *changed.items()) for word in option]
    if suggestion == "*":
        return words
    if suggestion.startswith("-"):
        return [*words, "--", str(suggestion)]
    return [str(suggestion), *words]


def command_line(arguments: Sequence[str]) -> str:
    """Format arguments as a `threefold` command that can be pasted into a shell.

    The token and any credentials in a URL are removed, because stderr often ends up in a log.
    """
    shown = list(arguments)
    while "--token" in shown[:-1]:
        place = shown.index("--token")
        del shown[place : place + 2]
    for place, word in enumerate(shown[:-1]):
        if word == "--url":
            shown[place + 1] = re.sub(r"[^\s/]*@", "", shown[place + 1])
    return shlex.join(["threefold", *shown])
