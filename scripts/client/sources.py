"""Defines the result types of `Client.sources`, which lists where stored lines come from and how they are parsed."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from datetime import datetime
from typing import Any, Self

from .suggestions import NO_SUGGESTION, Suggestion
from .uncollected import UncollectedLog, uncollected_of

SOURCES = 100  # by default
SOURCES_TIMEOUT_S = 120.0  # a table, and a sample of each source


@dataclass(frozen=True, slots=True)
class Remedy:
    """What would read a source better.

    Attributes:
        kind: "format", "description", "zone", "service", "fragments", "time", "level" or "encoding".
        advice: what is missing and what to do.
        config: TOML for the configuration of each host; "" if it needs no change.
        format: the format that then reads the lines.
        example: the start of a stored line that it reads better.
        query: a table query that reads the stored lines with that format.
        command: reads the file again if its times or the boundaries of its records are wrong; else "".
        is_important: without it, searches by level, time or service miss lines.
        levels: if it changes levels, the number of sampled lines that then have each.
        collector_config: TOML for the collector's file of sources; "" if that needs no change.
    """

    kind: str
    advice: str
    config: str
    format: str
    example: str
    query: str
    command: str
    is_important: bool = True
    levels: Mapping[str, int] = field(default_factory=dict, hash=False)
    collector_config: str = ""


@dataclass(frozen=True, slots=True)
class Source:
    """The lines of one service from one file or container, or those of it that name neither.

    Attributes:
        query: the terms that select its lines.
        lines, last_seen, level_share: their number, the time of the newest, and the share that has a level.
        sampled: the number of its newest lines that were read again. If it is 0, the next three are None.
        time_share: the estimated share of its lines that is stored with a time of its own.
        format: what reads most of these now; "auto" for the usual rules.
        remedy: None if nothing would read them better.
        older_query, older_command: as in a remedy, for lines that were stored before `format` applied; else "".
        lacks: "level" and "time", if they are not found in many sampled lines.
    """

    service: str | None
    file: str | None
    container: str | None
    query: str
    lines: int
    last_seen: datetime
    level_share: float
    sampled: int
    time_share: float | None
    format: str | None
    remedy: Remedy | None
    older_query: str
    older_command: str
    lacks: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class DeclinedItems:
    """The items of one kind, such as "span", that a service has sent but Threefold does not store."""

    service: str | None
    kind: str
    count: int
    last_seen: datetime


@dataclass(frozen=True, slots=True)
class Sources:
    """The result of `Client.sources`.

    Attributes:
        sources: by service, the largest of each first.
        messages: the number of matching messages.
        more_sources: smaller sources were left out.
        notes: what was left out.
        hint, suggestion: as in `Results`.
        uncollected: the live logs that no source covers, by host, whatever the query and the range.
        declined: what was sent but not stored, by service, whatever the query.
        uploads: the latest source maps, as `Client.source_maps` lists them.
    """

    sources: Sequence[Source]
    messages: int
    more_sources: bool
    notes: Sequence[str]
    hint: str
    suggestion: Suggestion = NO_SUGGESTION
    uncollected: Sequence[UncollectedLog] = ()
    declined: Sequence[DeclinedItems] = ()
    uploads: Sequence[Mapping[str, Any]] = ()

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Convert a response of `GET /v1/sources`."""
        return cls(
            sources=[_source(listed) for listed in document["sources"]],
            messages=document["messages"],
            more_sources=document["more_sources"],
            notes=document["notes"],
            hint=document.get("hint", ""),
            suggestion=Suggestion.of(document),
            uncollected=uncollected_of(document),
            declined=[_declined_items(listed) for listed in document["declined"]],
            uploads=document["uploads"],
        )


def _declined_items(listed: Mapping[str, Any]) -> DeclinedItems:
    """Parse a server's count of the items of one kind, such as "span", that it has received but does not store."""
    last_seen = datetime.fromisoformat(listed["last_seen"])
    return DeclinedItems(listed["service"], listed["kind"], listed["count"], last_seen)


def _source(listed: Mapping[str, Any]) -> Source:
    """Convert one source in the server's JSON, and ignore the members that this client does not know."""
    known = _known_members(listed, Source)
    known["lacks"] = tuple(listed["lacks"])
    known["last_seen"] = datetime.fromisoformat(listed["last_seen"])
    if listed["remedy"]:
        known["remedy"] = Remedy(**_known_members(listed["remedy"], Remedy))
    return Source(**known)


def _known_members(document: Mapping[str, Any], result_type: type[Source | Remedy]) -> dict[str, Any]:
    """Return the members of a JSON object for which the dataclass `result_type` has a field.

    The dataclass would raise TypeError for any other member, such as one that a newer server has added.
    """
    return {member.name: document[member.name] for member in fields(result_type) if member.name in document}
