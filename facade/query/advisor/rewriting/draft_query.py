"""Defines `Draft`, the state that the rewrite rules share while they correct one query.

Through it a rule can ask which fields and values the log has (`LogFacts`), explain its change, and flag the correction
as ambiguous, so that it is offered but not run automatically.
"""

import enum
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from facade.query.advisor.rewriting import field_name_guessing, quote_masking

_ALWAYS_KNOWN = (*field_name_guessing.BUILTINS, "@level", "@topic", "@pattern")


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


class NoLog(LogFacts):
    """Stands for any log, so that only the corrections are made which no stored line could call into question."""

    def has_field(self, _name: str, /) -> bool:
        return False  # Then `user:ann` may be a piece of a line, whereas `level:error` still is a mistake.


class Dialect(enum.Enum):
    """A language in which some forms that are valid here have another meaning."""

    KUSTO = enum.auto()
    LOGQL = enum.auto()
    SPLUNK = enum.auto()
    SQL = enum.auto()


class RewriteAmbiguity(NamedTuple):
    """A reason why a correction may change the meaning of a query. Such a correction is offered, but not run.

    Attributes:
        search: can show that the ambiguity does not matter for the stored messages; "" if no search can.
        must_match: the search shows that by a match. Otherwise it looks for a counterexample, and must find none.
    """

    search: str = ""
    must_match: bool = False


@dataclass
class Draft:
    """The state of one correction.

    Attributes:
        defined_names: the names that the query itself defines.
        reads_messages: the current stage reads stored messages, not the columns of `stats`, `top` or `fields`.
        service_term: the condition on `@service` that all matches meet; "" if there is none.
        renamed: the corrected names, which later stages must use too.
        parameters: the request parameters that change with the query.
        explanations: one for each correction.
        dialects: the query languages that were detected in the query.
        quoted_phrases: the number of corrections that have put English words in quotes.
    """

    log: LogFacts
    defined_names: frozenset[str] = frozenset()
    reads_messages: bool = True
    service_term: str = ""
    renamed: dict[str, str] = field(default_factory=dict)
    parameters: dict[str, str] = field(default_factory=dict)
    explanations: list[str] = field(default_factory=list)
    ambiguities: list[RewriteAmbiguity] = field(default_factory=list)
    dialects: set[Dialect] = field(default_factory=set)
    quoted_phrases: int = 0

    def flag_ambiguous(self) -> None:
        """Flag the correction as ambiguous, whatever the log contains."""
        self.ambiguities.append(RewriteAmbiguity())

    def flag_if_found(self, counterexample: str) -> None:
        """Flag the correction as ambiguous if a later search for `counterexample` has a match."""
        self.ambiguities.append(RewriteAmbiguity(quote_masking.revealed(counterexample) if self.reads_messages else ""))

    def flag_unless_found(self, search: str) -> None:
        """Flag the correction as ambiguous unless `search`, which runs later, has a match."""
        self.ambiguities.append(
            RewriteAmbiguity(quote_masking.revealed(search) if self.reads_messages else "", must_match=True)
        )

    def flag_guessed_name(self, typed: str, meant: str) -> None:
        """Flag the correction as ambiguous unless `meant` is the only field that `typed` can stand for.

        For example, `status_code` surely means `status`, unless the log also has a field `http.status`. An ambiguous
        correction is offered, but not run.
        """
        if typed == meant or not self.reads_messages:
            return

        # A built-in name such as `level` wins over all stored fields, so those need not be listed.
        known = (
            ()
            if field_name_guessing.builtin_for(typed) or meant in field_name_guessing.BUILTINS
            else self.log.field_names()
        )
        if {name for name in (meant, *known) if field_name_guessing.is_equivalent_name(typed, name)} != {meant}:
            self.flag_ambiguous()

    def finds(self, search: str) -> bool | None:
        """Whether a search has a match; None if that is unknown, or if the stage does not read messages."""
        return self.log.finds(quote_masking.revealed(search)) if self.reads_messages else None

    def is_stored(self, name: str) -> bool:
        """True if a name refers to a stored field here."""
        return self.reads_messages and name not in self.defined_names and name not in _ALWAYS_KNOWN

    def field_for(self, name: str) -> str:
        """Resolve a field name. One that no message has becomes a built-in or similar name, or "" if there is none."""
        if not self.reads_messages:
            return self.renamed.get(name, name)
        if not self.is_stored(name) or self.log.has_field(name) is not False:
            return name
        return field_name_guessing.builtin_for(name) or self.similar_field(name)

    def similar_field(self, name: str) -> str:
        """Return the existing field that `name` was probably meant to be, or "" if there is none.

        If the query selects a service, a synonym that only other services have is skipped. It would turn a query with a
        hint into one that silently finds nothing.
        """
        known = list(self.log.field_names())
        while (meant := field_name_guessing.similar(name, known)) in known:
            if field_name_guessing.is_mistyped(name, meant) or not self._is_of_other_services(meant):
                break
            known.remove(meant)
        return meant

    def _is_of_other_services(self, name: str) -> bool:
        """True if the selected service has messages, but none of them has the field `name`."""
        service = self.service_term
        return bool(service and self.finds(f"{service} {name}=*") is False and self.finds(service))
