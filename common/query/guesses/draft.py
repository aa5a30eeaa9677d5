"""What a rewrite can ask about the log, and what it can note besides the new text."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from common.query.guesses import names, quotes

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
    """

    log: LogFacts
    made: frozenset[str] = frozenset()
    is_on_messages: bool = True
    service_term: str = ""
    renamed: dict[str, str] = field(default_factory=dict)
    parameters: dict[str, str] = field(default_factory=dict)
    sentences: list[str] = field(default_factory=list)

    def finds(self, search: str) -> bool | None:
        return self.log.finds(quotes.revealed(search)) if self.is_on_messages else None

    def is_stored(self, name: str) -> bool:
        """True if a name refers to a stored field here."""
        return self.is_on_messages and name not in self.made and name not in _ALWAYS_KNOWN

    def field_for(self, name: str) -> str:
        """The name itself, unless no message has that field. Then it is a similar one, or ""."""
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
