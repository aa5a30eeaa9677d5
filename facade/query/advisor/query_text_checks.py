"""The advisor's cheap first pass, which looks only at a query's text and sends no requests.

It finds syntax that probably does not mean what its author thinks, and lists the topics and fields whose existence is
worth checking. A correct query goes no further than this, and the result is cached. It does not depend on the answer,
because under OR or a negation a mistake changes the result without making it empty.
"""

import functools
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from common.errors import QueryError
from common.protocol.search import Search
from common.query.conditions import ip_networks
from common.query.conditions.condition_tree import And, Builtin, Condition, Equals, Not, Or, Subject, subjects, terms
from common.query.editor import language_reference
from common.query.grouping.group_by_dimensions import LEVEL, TEXT, is_field, shape_field
from common.query.hints.doubtful_exclusions import doubtful_exclusion
from common.query.pipelines.column_types import TIME, is_internal
from common.query.pipelines.pipeline_plans import StagedQuery, is_changed
from common.query.protocol.search import staged_of
from common.query.records.service_and_host import FROM_FIELDS
from common.query.syntax import parser
from common.query.syntax.split_query_text import read_pipeline
from facade.query.advisor import other_spellings, rewriting
from facade.query.advisor.findings import Ambiguity, Correction, Findings, Pitfall, hint_of, members_of

# A text in quotes. Its `owner` is what makes it a pattern rather than a phrase, such as ~.
_QUOTED = re.compile(r'(?P<owner>~|@pattern!?=)?"(?:[^"\\]|\\.)*"', re.DOTALL)
_LIKE_NETWORK = r"(\d+(\.\d+){2,3}|[\da-f:]*::)/[\d.]+"
_ESCAPE_IN_PATH = r'"[^"]*(?<!\\)\\[nrt]\w'
_WORD_START = r"(?<!\S)(?:-?\(|(?:AND|OR|NOT)\()*-?"  # with its parentheses and negations
_PITFALLS = {  # A group has the part that the hint quotes.
    Pitfall.ESCAPED_STAR: r"(?<![^\s(])[^\s=~\\]*\\\*",
    Pitfall.NEGATIVE_NUMBER: r"\w (-\d+)(?!\S)",
    Pitfall.NETWORK_AS_WORD: rf"{_WORD_START}(\d+(?:\.\d+){{3}}/\d\d?)(?![^\s)])",
    Pitfall.TIME_AS_WORD: r"(?<![^\s(])(?:_time|@timestamp):",
    Pitfall.OTHER_LANGUAGE: r'\{\s*[\w.]+\s*[=!]~?=?\s*"|(?i:\Aselect\s.*\sfrom\s)',
    Pitfall.UNKNOWN_STAGE: parser.UNKNOWN_STAGE,
    Pitfall.PIPE_IN_WORD: r"(?<!\S)[^\s~|]*[^\s~|\")]\|\s*(?:\s|\w+[=~<>!])",
}
# These forms mean what the manual says, and people rarely intend anything else. Before a number, a star does
# change what is found, so it gets no hint.
_HARMLESS = {
    Pitfall.LEADING_STAR: rf'{_WORD_START}(?!\*+[0-9]+\**(?![^\s)]))(\*+[^\s*)"][^\s)"]{{0,100}})',
    Pitfall.ONLY_STARS: rf"{_WORD_START}\*\*+(?![^\s)])",
}
_EXCLUDED_SOURCE = re.compile(r"(?:-|NOT )\(?(?:service|host) ?[=~]|(?<![\w@.])(?:service|host) ?![=~]")


class Suspicions(NamedTuple):
    """What may be wrong with a typed search.

    Attributes:
        topics: the names after `@topic=`.
        fields: the stored fields that it reads.
        optional_fields: those that a match need not have. A match proves that the others exist.
    """

    ambiguity: Ambiguity | None = None
    topics: tuple[str, ...] = ()
    fields: tuple[str, ...] = ()
    optional_fields: tuple[str, ...] = ()


@functools.lru_cache(maxsize=256)
def screen(search: Search, *texts: str) -> Suspicions:
    """Check the `q` texts of a search for syntax pitfalls, and list the topics and fields that should exist.

    A search without `q` comes from a program, and is not checked.
    """
    if not any(texts):
        return Suspicions()

    # Find what the terms read, and which topics they name. A term's subject is a string for a stored field, and a
    # `Builtin` for anything else. A value that resembles a network, such as 10.0.0.0/33, must be a valid one.
    staged = staged_of(search)
    topics = []
    reads_level = False
    reads_fields = bool(staged.stages)
    for term, _ in terms(staged.conditions):
        reads_level |= term.subject is Builtin.LEVEL
        reads_fields |= isinstance(term.subject, str)
        if isinstance(term, Equals):
            if re.fullmatch(_LIKE_NETWORK, term.text) and not ip_networks.parsed(term.text):
                return Suspicions(Ambiguity(Pitfall.INVALID_NETWORK))
            if term.subject is Builtin.TOPIC:
                topics.append(term.text)

    ambiguity = _ambiguity(texts)
    if ambiguity or not reads_fields:
        return Suspicions(ambiguity, tuple(topics))

    # `@level=error` needs no field of that name.
    fields = tuple(name for name in _stored_fields(staged) if not (reads_level and name == LEVEL))

    # Also list separately the fields that a match need not have, because their absence would not empty the answer.
    required = _required_fields(staged.condition)
    return Suspicions(None, tuple(topics), fields, tuple(name for name in fields if name not in required))


def refuse_mistakes(search: Search, text: str, *, has_topics: bool) -> None:
    """Raise QueryError if the text of a valid query shows a mistake, whatever the log contains.

    A search only gets a hint, because its author sees the answer and tries again. But an erasure cannot be undone, and
    nobody notices that a rule never fires.
    """
    findings: Findings = []
    ambiguity = screen(search, text).ambiguity
    if meant := rewriting.certain_correction(text, has_topics=has_topics):
        findings = [Correction(meant)]
    elif ambiguity and ambiguity.pitfall not in _HARMLESS:
        findings = [ambiguity]
    elif term := doubtful_exclusion(text, has_topics=has_topics):
        findings = [Ambiguity(Pitfall.DOUBTFUL_EXCLUSION, term)]
    if findings:
        reason = "the query seems to have a mistake; if a part of it is meant as text, put that in double quotes"
        raise QueryError(f"{reason}. {hint_of(findings)}", 0, members_of(findings))


@functools.lru_cache(maxsize=256)
def may_need_suggestion(*texts: str) -> bool:
    """True if a query may need a suggestion even without a finding. The caller checks for configured formats."""
    # A query that selects a service may need the stage `format`.
    return any(
        "service" in text
        or other_spellings.may_apply(text)
        or excludes_source(text)
        or rewriting.may_need_rewrite(text)
        for text in texts
    )


def excludes_source(text: str) -> bool:
    """Check whether a query negates a test of `service` or `host`, as in `host!=a`.

    That still matches the messages that name this host in another field.
    """
    return bool(_EXCLUDED_SOURCE.search(text))


def _ambiguity(texts: Iterable[str]) -> Ambiguity | None:
    """Return the first known syntax pitfall in the query texts, ignoring what is in quotes, or None."""
    typed = "\n".join(condition for text in texts for condition in _filters_of(text))
    # Remove the regular expressions and `@pattern`, and then all other texts in quotes.
    typed = _QUOTED.sub(lambda quoted: f'{quoted["owner"]}""' if quoted["owner"] else quoted[0], typed)
    if re.search(_ESCAPE_IN_PATH, typed):
        return Ambiguity(Pitfall.ESCAPE_IN_PATH)

    # A quoted text with a wildcard keeps that, as `"*"`.
    unquoted = _QUOTED.sub(lambda quoted: (quoted["owner"] or "") + ('"*"' if "*" in quoted[0] else '""'), typed)

    for pitfall, pattern in _PITFALLS.items():
        if match := re.search(pattern, unquoted):
            return Ambiguity(pitfall, *match.groups())

    # A function call in a condition is read as a word. It is a pitfall only if there is a function of that name.
    for name in re.findall(r"(?<![^\s(])(\w+)\([^()\s]*\)[^\s<>=!~]*[<>=!~]", unquoted):  # such as `len(path)>5`
        if any(entry.name == name for entry in language_reference.scalars()):
            return Ambiguity(Pitfall.CALL_AS_WORD, name)

    for pitfall, pattern in _HARMLESS.items():
        if match := re.search(pattern, unquoted):
            return Ambiguity(pitfall, *match.groups())
    return None


def _filters_of(text: str) -> list[str]:
    """The conditions on messages in a query, without the stages between them."""
    if "|" not in text:
        return [text]
    return [part.text for part in read_pipeline(text, has_topics=False).parts if part.is_filter and part.is_on_messages]


def _stored_fields(staged: StagedQuery) -> Iterator[str]:
    """Yield the stored fields that a search's condition and stages read, except those that an earlier stage sets."""
    yield from (subject for subject in subjects(staged.condition) if isinstance(subject, str))
    for index, stage in enumerate(staged.stages):
        read = (subject for subject in stage.reads() if not is_changed(subject, staged.stages[:index]))
        if stage.conditions():
            # In a stage with conditions, such as `where`, every string is the name of a stored field.
            yield from (name for name in read if isinstance(name, str))
        else:
            # Other stages also accept computed columns, so find the stored fields behind those.
            yield from fields_behind(read)


def fields_behind(names: Iterable[Subject]) -> Iterator[str]:
    """Yield the stored field behind each name in a stage or a grouping. Built-ins such as `@host` are skipped."""
    for name in names:
        if isinstance(name, str) and name not in (*FROM_FIELDS, TIME, f"@shape({TEXT})") and not is_internal(name):
            field = name if is_field(name) else shape_field(name)  # @shape(path) stands for the field path.
            if field:
                yield field


def _required_fields(condition: Condition) -> set[Subject]:
    """Return the fields that a message must have to match: those of any AND operand, or of all OR operands."""
    match condition:
        case And(operands):
            return set[Subject]().union(*map(_required_fields, operands))
        case Or(operands):
            return set.intersection(*map(_required_fields, operands)) if operands else set()
        case Not():
            return set()
    return {condition.subject}
