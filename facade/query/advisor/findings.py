"""Defines the *findings* of the query advisor: one class for each likely mistake, with its hint for the user.

Code that reacts to a finding must use its type and attributes, never its text.
"""

import enum
import re
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from common import ids
from common.error_tracking.error_line_definition import ERRORS
from common.query.conditions.condition_tree import Unreadable
from common.query.grouping.group_by_dimensions import TOPIC
from common.query.hints import doubtful_exclusions, unparsable_values
from common.query.hints.result_warnings import Caveats
from common.query.pipelines.column_types import TIME
from common.query.values import number_and_unit_parsing
from facade.query.advisor.rewriting import CorrectedQuery, quote_masking


class QueryFinding(ABC):
    """One reason why a query may not do what its author expects."""

    @abstractmethod
    def text(self) -> str:
        """The hint, in whole sentences."""


Findings = Sequence[QueryFinding]


def hint_of(findings: Findings) -> str:
    return " ".join(finding.text() for finding in findings if not isinstance(finding, IfEmpty))


def members_of(findings: Findings) -> dict[str, Any]:
    """Convert findings to the JSON properties of `Advised`, such as `hint` and `suggestion`. Omit empty ones."""
    members: dict[str, Any] = {"hint": hint_of(findings)}
    for index, finding in enumerate(findings):
        match finding:
            case OmittedServerErrors():
                members["server_errors_hint"] = finding.text()
            case IfEmpty():
                members["hint_if_empty"] = finding.text()
            case Correction(meant, may_run):
                members["suggestion"] = meant.query
                members["suggestion_reasons"] = f"{hint_of(findings[:index])} {finding.reasons()}".lstrip()
                members["suggested_parameters"] = meant.parameters
                members["suggestion_is_table"] = meant.is_table
                members["run_suggestion"] = may_run
    return {name: value for name, value in members.items() if value}


# Suggestions


@dataclass(frozen=True)
class Correction(QueryFinding):
    """The query that was probably meant. A client may run it unasked only if `may_run`. It is the last finding."""

    meant: CorrectedQuery
    may_run: bool = False

    def reasons(self) -> str:
        return " ".join(dict.fromkeys(self.meant.explanations))

    def text(self) -> str:
        changes = "".join(f", with {name}={value}" for name, value in self.meant.parameters.items())
        return f"{self.reasons()} Try: {self.meant.query}{changes}"


@dataclass(frozen=True)
class UrlSpelling(Correction):
    """The correction only adds the spelling that an e-mail address has in a URL."""


@dataclass(frozen=True)
class MissedServices(Correction):
    """Lines of some services lack the level that their format gives. The correction covers only the first service."""

    services: Sequence[str] = ()

    def reasons(self) -> str:
        services = ", ".join(self.services)
        return f"The answer misses lines of {services} that were stored without the level of their format."

    def text(self) -> str:
        return self.reasons()


@dataclass(frozen=True)
class ForeignSpelling(QueryFinding):
    """A correction that appears only in the hint: it was not checked against the log, or is not for the last `q`."""

    meant: CorrectedQuery

    def text(self) -> str:
        return Correction(self.meant).text()


# The text and the parameters


class Pitfall(enum.Enum):
    """A form that may well mean what it says, or has no single correction. {0} is the part that was typed."""

    REVERSED_RANGE = "The range ends before it starts. Relative times count backwards, such as from=2h and to=1h."
    IGNORED_STEP = "The step {0} is ignored, because the query has its own in bin(…)."
    INVALID_NETWORK = "A network is an address and the length of its prefix, such as 10.0.0.0/8 or 2001:db8::/32."
    ESCAPE_IN_PATH = r'Inside quotes, double each backslash of a path, such as "C:\\temp\\new".'
    ESCAPED_STAR = 'A backslash does not escape *. In quotes, it is an ordinary character: "a*b".'
    NEGATIVE_NUMBER = 'A minus excludes a word. To search for the number, write "{0}".'
    NETWORK_AS_WORD = "This searches the text. For the addresses of a network, name a field: client={0}."
    TIME_AS_WORD = "The time range is not part of a query. Use from=1h, or --from 1h."
    OTHER_LANGUAGE = (
        "LogQL and SQL are searched for as words. A query looks like this: level=error | stats count() by host."
    )
    UNKNOWN_STAGE = "No stage has the name after the |, so both are words to search for. If you mean that, quote them."
    PIPE_IN_WORD = "Put a space before each |, or it becomes part of a word."
    LEADING_STAR = 'A * at the start of a word matches any characters, or none. To find the * itself, write "{0}".'
    ONLY_STARS = "A word of stars alone finds those stars. A single * matches every message."
    CALL_AS_WORD = (
        "On messages, a condition compares only a name, so this call is a word to search for. "
        "Compute it first: | math {0}(…) as x."
    )
    DOUBTFUL_EXCLUSION = f"{{0}} {doubtful_exclusions.EXPLANATION}"
    COLON_AS_TEXT = "No message has a field {0}, and {0}:… is a text to search for. A field is tested with =."


@dataclass(frozen=True)
class Ambiguity(QueryFinding):
    """A request has a form whose meaning may surprise."""

    pitfall: Pitfall
    typed: str = ""

    def text(self) -> str:
        return self.pitfall.value.format(self.typed)


@dataclass(frozen=True)
class StageWarning(QueryFinding):
    """What a stage says about its own use. The sentence comes from the stage's module, possibly via a node."""

    sentence: str

    def text(self) -> str:
        return self.sentence


# Names


@dataclass(frozen=True)
class UnknownTopic(QueryFinding):
    """`@topic=` names none of the `known` topics, which are those that the request covers."""

    name: str
    known: Sequence[str]

    def text(self) -> str:
        return f"{TOPIC}={self.name[:64]} names none of these topics: {', '.join(self.known)}."


class FieldUse(enum.Enum):
    """Where a query reads a field."""

    CONDITION = enum.auto()
    GROUPING = enum.auto()  # the `by` of a rule
    STAGE = enum.auto()
    STATISTICS = enum.auto()  # the `of` of a count


@dataclass(frozen=True)
class MissingField(QueryFinding):
    """No message in the range has a field. `similar` may be what was meant."""

    name: str
    use: FieldUse
    similar: str = ""

    def text(self) -> str:
        """Name the missing field and any similar one, with advice that depends on where the query uses it."""
        sentences = [f"No message has a field {self.name}."]
        if self.similar:
            sentences.append(f"Did you mean {self.similar}?")
        if self.use is FieldUse.CONDITION:
            sentences.append("To search the text, quote it.")
        elif self.use is FieldUse.GROUPING:
            sentences.append("Grouping by it does not separate any matches.")
        elif re.fullmatch(r"[_@]?(time|timestamp|ts)", self.name):
            sentences.append(f"The time of a message is {TIME}. To group by it, give a step, such as 5m.")
        elif re.search(r"\w[-/]\w", self.name):
            sentences.append("To compute a value, use math first: | math a / b as c.")
        return " ".join(sentences)


@dataclass(frozen=True)
class RecentFinding(QueryFinding):
    """A finding about a rule that holds for the messages since some time."""

    since_ms: int
    finding: QueryFinding

    def text(self) -> str:
        return f"Since {ids.text_of_ms(self.since_ms)}: {self.finding.text()}"


# Values


@dataclass(frozen=True)
class UnreadableExample(QueryFinding):
    """A value that a comparison, a formula or a statistic cannot read, such as "fast" in `took_ms>100`."""

    term: Unreadable
    value: str
    use: FieldUse = FieldUse.CONDITION

    def text(self) -> str:
        """Say what skipped the value. If statistics skipped a duration or a size, show a query that reads it."""
        if self.use is FieldUse.CONDITION:
            return unparsable_values.explained(self.term, self.value)  # Notifications of rules have this sentence too.
        values = unparsable_values.described(self.term, self.value)
        if self.use is FieldUse.STAGE:
            return f"A formula has no result for {values}."
        sentence = f"The statistics leave out {values}."
        for function, read in (("seconds", number_and_unit_parsing.seconds), ("bytes", number_and_unit_parsing.size)):
            if read(self.value) is not None:
                return f"{sentence} A table reads units: | stats sum({function}({self.term.subject}))."
        return sentence


@dataclass(frozen=True)
class UncheckedValues(QueryFinding):
    """The search for an unreadable value ran out of time at the id `before`."""

    before: str

    def text(self) -> str:
        return f"Messages before {ids.time_text(self.before)} were not checked for unreadable values."


@dataclass(frozen=True)
class SkippedValues(QueryFinding):
    """A column of a table has skipped values that are not numbers."""

    column: str
    caveats: Caveats

    def text(self) -> str:
        return self.caveats.about_skipped(self.column)


@dataclass(frozen=True)
class NoNumbers(QueryFinding):
    """The statistics of a count are empty, although it has matches."""

    name: str

    def text(self) -> str:
        return f"None of these messages has a number in the field {self.name}."


# Omissions


@dataclass(frozen=True)
class OnlyWholeNumber(QueryFinding):
    """A search with a bare number has found nothing. Whether longer numbers have its digits is not checked."""

    digits: str

    def text(self) -> str:
        return f"{self.digits} finds only that number. To find it inside longer numbers too, write *{self.digits}*."


@dataclass(frozen=True)
class IfEmpty(QueryFinding):
    """A finding that holds only if the later pages have no match either. Only the client sees all of them."""

    finding: QueryFinding

    def text(self) -> str:
        return self.finding.text()


@dataclass(frozen=True)
class OmittedServerErrors(QueryFinding):
    """A search for errors leaves out lines that have a status of 5xx and no level."""

    def text(self) -> str:
        problem = "Some messages with a status of 5xx have no level, as in access logs."
        return f"{problem} To include them, write ({ERRORS})."


@dataclass(frozen=True)
class OmittedPair(QueryFinding):
    """A test of a field leaves out texts that contain it, such as `user=eve`."""

    pair: str

    def text(self) -> str:
        quoted_pair = quote_masking.phrase(self.pair)
        return f"Some messages have {self.pair} only in their text. To find them, quote it: {quoted_pair}."


@dataclass(frozen=True)
class OmittedSource(QueryFinding):
    """A test of `service` or `host` finds less than that of `@service` or `@host`. Only an equality has a `value`."""

    name: str
    value: str | None

    def text(self) -> str:
        """Suggest the built-in name, such as `@service=web` for `service=web`."""
        example = f"@{self.name}"
        if self.value is not None:
            example += "=" + (
                self.value if re.fullmatch(r"[\w./:-]+", self.value) else quote_masking.phrase(self.value)
            )
        return (
            f"{example} finds more: {self.name} is only the field of that name, "
            f"and some messages name their {self.name} in another way."
        )
