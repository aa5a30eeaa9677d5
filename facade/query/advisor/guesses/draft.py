"""What a rewrite can ask about the log, and what it can note besides the new text."""

import enum
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from facade.query.advisor.guesses import names, quotes

_ALWAYS_KNOWN = (*names.BUILTINS, "@level", "@topic", "@pattern")


class LogFacts:
    """Answers questions about the stored messages. None means unknown, and this base class knows nothing."""

    def has_field(self, _name: str, /) -> bool | None:
        return None

    def finds(self, _search: str, /) -> bool | None:
        return None

    def field_names(self) -> Sequence[str]:
        """The most frequent first."""
        return ()

    def has_service(self, _name: str, /) -> bool | None:
        return None

    def service_names(self) -> Sequence[str]:
        """The most frequent first."""
        return ()


class Dialect(enum.Enum):
    """A language in which some forms that are valid here have another meaning."""

    KUSTO = enum.auto()
    LOGQL = enum.auto()
    SPLUNK = enum.auto()
    SQL = enum.auto()


class Doubt(NamedTuple):
    """A reason to only offer a correction.

    Attributes:
        search: can show that the doubt does not matter for the stored messages; "" if no search can.
        must_match: the search shows that by a match. Otherwise it looks for a counterexample, and must find none.
    """

    search: str = ""
    must_match: bool = False


@dataclass
class Draft:
    """The state of one correction.

    Attributes:
        made: the names that the query itself defines.
        is_on_messages: no stage before the present one has fixed the columns.
        service_term: the condition on `@service` that all matches meet; "" if there is none.
        renamed: the corrected names, which later stages must use too.
        parameters: those of the request that change with the query.
        sentences: one for each correction.
        dialects: those that the query shows signs of.
        quoted_sentences: the number of corrections that have put English words in quotes.
    """

    log: LogFacts
    made: frozenset[str] = frozenset()
    is_on_messages: bool = True
    service_term: str = ""
    renamed: dict[str, str] = field(default_factory=dict)
    parameters: dict[str, str] = field(default_factory=dict)
    sentences: list[str] = field(default_factory=list)
    doubts: list[Doubt] = field(default_factory=list)
    dialects: set[Dialect] = field(default_factory=set)
    quoted_sentences: int = 0

    def doubt(self) -> None:
        self.doubts.append(Doubt())

    def doubt_if_found(self, counterexample: str) -> None:
        self.doubts.append(Doubt(quotes.revealed(counterexample) if self.is_on_messages else ""))

    def doubt_unless_found(self, search: str) -> None:
        self.doubts.append(Doubt(quotes.revealed(search) if self.is_on_messages else "", must_match=True))

    def doubt_guessed_name(self, typed: str, meant: str) -> None:
        """Note a doubt unless a result of `field_for` is the only field that the typed name surely stands for."""
        if typed == meant or not self.is_on_messages:
            return
        known = () if names.builtin_for(typed) or meant in names.BUILTINS else self.log.field_names()
        if {name for name in (meant, *known) if names.is_surely(typed, name)} != {meant}:
            self.doubt()

    def finds(self, search: str) -> bool | None:
        return self.log.finds(quotes.revealed(search)) if self.is_on_messages else None

    def is_stored(self, name: str) -> bool:
        """True if a name refers to a stored field here."""
        return self.is_on_messages and name not in self.made and name not in _ALWAYS_KNOWN

    def field_for(self, name: str) -> str:
        """Resolve a field name. One that no message has becomes a built-in or similar name, or "" if there is none."""
        if not self.is_on_messages:
            return self.renamed.get(name, name)
        if not self.is_stored(name) or self.log.has_field(name) is not False:
            return name
        return names.builtin_for(name) or self.similar_field(name)

    def similar_field(self, name: str) -> str:
        """The field that a name probably stands for; else "".

        A synonym that only other services have is skipped. It would turn a query with a hint into one that silently
        finds nothing.
        """
        known = list(self.log.field_names())
        while (meant := names.similar(name, known)) in known:
            if names.is_mistyped(name, meant) or not self._is_of_other_services(meant):
                break
            known.remove(meant)
        return meant

    def _is_of_other_services(self, name: str) -> bool:
        service = self.service_term
        return bool(service and self.finds(f"{service} {name}=*") is False and self.finds(service))
