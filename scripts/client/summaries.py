"""Defines the result types of `Client.count`, `Client.fields` and `Client.patterns`.

It also fetches a long count, which a server answers in several parts, and adds those up.
"""

import dataclasses
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Self

from .bookkeeping import is_bookkeeping
from .connection import Connection
from .search import OnProgress, Parameters, following, path_of, time_of
from .suggestions import NO_SUGGESTION, PROPERTIES, Suggestion

COUNT_TIMEOUT_S = 60.0  # the percentiles of one step need a scan of all its messages
WHOLE_RANGE = "all"  # as a step
GROUPS, VALUES = 20, 10  # default numbers of the most frequent groups of a count, and values of a field
PATTERNS = 50  # by default
PATTERNS_TIMEOUT_S = 60.0  # a server may scan for 45 s


@dataclass(frozen=True, slots=True)
class Group:
    """Some matches of a step: their value in each dimension (None if it is absent), their number and statistics."""

    values: tuple[str | None, ...]
    messages: int
    stats: Mapping[str, float]

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Convert a group or the rest of a step."""
        return cls(tuple(document.get("values", ())), document["messages"], document.get("stats", {}))


@dataclass(frozen=True, slots=True)
class Bin:
    """The number of matches whose number is at least `start`, and less than `end`."""

    start: float
    end: float
    messages: int


@dataclass(frozen=True, slots=True)
class Step:
    """The matches in one step of time.

    Attributes:
        time: its start; None if it is the whole range.
        messages: their number.
        by: their number for each of the first values of `by`, in the order of `sort`.
        stats: `count`, `sum`, `mean`, `min`, `max` and percentiles such as `p99` of the field `of`.
        stats_by: the same for each value in `by`.
        approximate: the groups may be inexact.
        more_values: groups beyond `top` were left out.
        groups: the first groups of `group`, in the order of `sort`.
        rest: the matches in no listed group, if groups were left out or there are statistics; it has no values.
        distribution: the bins of the field `of`.
        approximate_percentiles: percentiles may be up to 1 % off, because there were too many different numbers.
        approximate_stats: the names of the statistics that may not be exact, in the step or in a group.
    """

    time: datetime | None
    messages: int
    by: Mapping[str, int]
    stats: Mapping[str, float]
    stats_by: Mapping[str, Mapping[str, float]]
    approximate: bool
    more_values: bool
    groups: Sequence[Group] = ()
    rest: Group | None = None
    distribution: Sequence[Bin] = ()
    approximate_percentiles: bool = False
    approximate_stats: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Counts:
    """The result of `Client.count`: the number of matches, and the steps that have any.

    Attributes:
        hint: why the query may not mean what was intended, if the server can tell.
        suggestion: the query that was probably meant; else "".
        unmatched: the number of messages that did not fit an `extract` or `regexp` stage.
        skipped: under the name of the field `of`, the number of its values that are not numbers.
    """

    messages: int
    steps: Sequence[Step]
    hint: str
    unmatched: int = 0
    skipped: Mapping[str, int] = dataclasses.field(default_factory=dict)
    suggestion: Suggestion = NO_SUGGESTION

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Convert a response of `GET /v1/counts`."""

        def values_of(step: Mapping[str, Any]) -> dict[str, int]:
            """The counts by value: in the server's order if it has sorted them, else the most frequent first."""
            counts: dict[str, int] = step.get("by", {})
            return counts if "sort" in document else dict(Counter(counts).most_common())

        steps = [
            Step(
                time=None if document["step"] == WHOLE_RANGE else datetime.fromisoformat(step["time"]),
                messages=step["messages"],
                by=values_of(step),
                stats=step.get("stats", {}),
                stats_by=step.get("stats_by", {}),
                approximate=step.get("approximate", False),
                approximate_percentiles=step.get("approximate_percentiles", False),
                approximate_stats=tuple(step.get("approximate_stats", ())),
                more_values=step.get("more_values", False),
                groups=tuple(map(Group.of, step.get("groups", ()))),
                rest=Group.of(step["rest"]) if "rest" in step else None,
                distribution=tuple(Bin(it["from"], it["to"], it["messages"]) for it in step.get("distribution", ())),
            )
            for step in document["counts"]
        ]
        messages = sum(step.messages for step in steps)
        return cls(
            messages,
            steps,
            document.get("hint", ""),
            document.get("unmatched", 0),
            document.get("skipped", {}),
            Suggestion.of(document),
        )


@dataclass(frozen=True, slots=True)
class Field:
    """The number of matches that have a field, and its most frequent values. A value that was cut ends with "…"."""

    messages: int
    values: Mapping[str, int]
    approximate: bool


@dataclass(frozen=True, slots=True)
class Fields:
    """The result of `Client.fields`.

    Attributes:
        messages: the number of matches that were examined.
        fields: by name, the most frequent first.
        approximate: only the newest matches or the most frequent names are covered.
        hint, suggestion, unmatched: as in Counts.
        hidden: the number of bookkeeping fields that are left out.
    """

    messages: int
    fields: Mapping[str, Field]
    approximate: bool
    hint: str
    unmatched: int = 0
    suggestion: Suggestion = NO_SUGGESTION
    hidden: int = 0

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Convert a response of `GET /v1/fields`."""
        fields = {}
        for field in document["fields"]:
            counts = {}
            for top in field["values"]:
                ellipsis = "…" if top.get("truncated") else ""
                counts[top["value"] + ellipsis] = top["messages"]
            fields[field["name"]] = Field(field["messages"], counts, field.get("approximate", False))
        return cls(
            document["messages"],
            fields,
            document.get("approximate", False),
            document.get("hint", ""),
            document.get("unmatched", 0),
            Suggestion.of(document),
            document.get("hidden", 0),
        )


def without_bookkeeping(document: dict[str, Any], parameters: Parameters) -> dict[str, Any]:
    """Remove fields such as the journal's `_BOOT_ID` from a response of `GET /v1/fields`, and count them as `hidden`.

    A field stays if the `parameters` of the request name it.
    """
    if parameters.get("name"):
        return document
    queries = parameters.get("q", "")
    named = set(re.findall(r"[\w.@]+", queries if isinstance(queries, str) else " ".join(queries)))
    named.update(name.removeprefix("field.") for name in parameters)

    listed = []
    for field in document["fields"]:
        # The value matters for `stream`, which is bookkeeping only if it is "stdout" or "stderr".
        top_value = field["values"][0]["value"] if field["values"] else None
        if field["name"] in named or not is_bookkeeping(field["name"], top_value):
            listed.append(field)
    hidden = len(document["fields"]) - len(listed)
    return document | {"fields": listed, "hidden": hidden} if hidden else document


def count_parameters(
    *, by: str, of: str, percentiles: str, step: str, tz: str, top: int, group: str = "", sort: str = "", bins: int = 0
) -> dict[str, str]:
    """Build the URL parameters of `GET /v1/counts`, without the empty ones.

    As in a query, the dimension `level` means the normalised level, and `"level"` in quotes means the stored field.
    """

    def dimension(name: str) -> str:
        return "@level" if name == "level" else name.strip('"')

    given = {
        "by": dimension(by),
        "group": ",".join(dimension(name.strip()) for name in group.split(",")),
        "top": str(top) if by or group else "",
        "sort": sort,
        "of": of,
        "percentiles": percentiles,
        "bins": str(bins or ""),
        "step": step,
        "tz": tz,
    }
    return {name: value for name, value in given.items() if value}


def read_counts(connection: Connection, parameters: Parameters, on_progress: OnProgress | None) -> dict[str, Any]:
    """Request all parts of a count from `GET /v1/counts`, and add them up to one response.

    A server answers a long count in parts, each with a cursor to the next. A step of time may span several parts.
    """
    steps: dict[str, dict[str, Any]] = {}  # by their start time
    top = int(str(parameters.get("top", GROUPS)))
    remaining: Parameters | None = parameters  # those of the next request
    notes: dict[str, Any] = {}  # `hint`, `unmatched` and `skipped` of all parts
    hint_if_empty = ""
    while remaining is not None:
        part, headers = connection.answer("GET", path_of("counts", remaining), timeout_s=COUNT_TIMEOUT_S)
        for step in part["counts"]:
            earlier = steps.get(step["time"])
            steps[step["time"]] = _merge_step_parts(earlier, step, top) if earlier else step
        # Keep a part's hint and suggestion (PROPERTIES) only if it is the first part or has results: any steps, or with
        # `of`, steps with statistics. An empty later part would say "nothing matched" although an earlier one did.
        is_first_part = remaining is parameters
        has_results = any("stats" in step or "of" not in parameters for step in part["counts"])
        if "hint" not in notes and (is_first_part or has_results):
            notes |= {name: part[name] for name in PROPERTIES if name in part}
        hint_if_empty = part.get("hint_if_empty", hint_if_empty)

        _add_unused_counts(notes, part)

        # Continue at the part's cursor. After the last part, `remaining` becomes None.
        remaining = following(remaining, part["next"], headers)
        if remaining and on_progress:
            on_progress(sum(step["messages"] for step in steps.values()), time_of(part["next"]))
    if steps:  # If anything has matched, only a hint that was accepted above counts.
        part = {name: value for name, value in part.items() if name not in PROPERTIES}
    elif hint_if_empty:
        part.setdefault("hint", hint_if_empty)
    return part | notes | {"counts": list(steps.values())}


def _add_unused_counts(totals: dict[str, Any], part: dict[str, Any]) -> None:
    """Add to `totals` how much one part of a count's response had to leave out.

    "unmatched" is the number of messages that did not fit an `extract` or `regexp` stage. "skipped" counts the values
    that are not numbers, by field, as in {"duration": 3}.
    """
    if "unmatched" in part:
        totals["unmatched"] = totals.get("unmatched", 0) + part["unmatched"]
    if "skipped" in part:
        skipped_before = Counter(totals.get("skipped", {}))
        totals["skipped"] = dict(skipped_before + Counter(part["skipped"]))


def _merge_step_parts(first: dict[str, Any], second: dict[str, Any], top: int) -> dict[str, Any]:
    """Add up two partial counts for the same step (interval of time), and keep the `top` largest groups.

    A server answers a long count in several responses, which may split a step. For example, {"messages": 3, "by":
    {"web": 3}} and {"messages": 2, "by": {"web": 1, "db": 1}} add up to 5 messages, 4 of web and 1 of db. Statistics
    need no merging, because a server never splits a step that has any.
    """
    step = first | {"messages": first["messages"] + second["messages"]}

    # A step has its groups either in `by`, keyed by one value, or in `groups`, each with a list of values.
    if "by" in step:
        groups = Counter(first["by"]) + Counter(second["by"])
        largest = groups.most_common(top)
        step["by"] = dict(largest)
    elif "groups" in step:
        groups = Counter()
        for group in (*first["groups"], *second["groups"]):
            groups[tuple(group["values"])] += group["messages"]
        largest = groups.most_common(top)
        step["groups"] = [{"values": list(values), "messages": count} for values, count in largest]
    else:
        return step

    # A part that was cut to `top` groups lacks the messages of the others, so the sums may be too low.
    was_cut = any(part.get("more_values") for part in (first, second))
    step["more_values"] = was_cut or len(groups) > top
    step["approximate"] = was_cut or any(part.get("approximate") for part in (first, second))
    if step["more_values"]:  # `rest` counts the messages that are in none of the listed groups.
        step["rest"] = {"messages": step["messages"] - sum(count for _, count in largest)}
    return step


@dataclass(frozen=True, slots=True)
class Pattern:
    """A kind of messages.

    Attributes:
        pattern: their text, with `<*>` for what varies.
        query: finds exactly these messages within the same time range.
        messages: their number.
        level: the highest one among them, or "".
        trend: their number in each step of time.
        first, last: the times of the oldest and the newest.
        example, example_id: the text, up to 4,000 characters, and the id of the newest; "" if it could not be read.
        title: the pattern for people, with the names of exceptions and without Python's headings.
        example_service, example_cause: the service of the newest, and its root cause with the frame; or "".
        category: "exception", "request" or "pattern"; "" with `by="pattern"`.
        kind, back: with `marks`, its `@record(kind)`, and whether it has occurred since it was resolved.
        excepted: with `marks`, the kinds that fit `kind` but belong to other rows. Pass them on when you mark it.
        environments, releases: with `marks`, the most frequent environment and the latest release first.
        occurrences: with `marks`, the number of failures, in which a Sentry event and its logged copies count once.
        users: with `marks` and a `sort` other than "count", the number of distinct users; None if no message names one.
    """

    pattern: str
    query: str
    messages: int
    level: str
    trend: Sequence[int]
    first: datetime
    last: datetime
    example: str
    example_id: str
    title: str = ""
    example_service: str = ""
    example_cause: str = ""
    category: str = ""
    kind: str = ""
    back: bool = False
    excepted: Sequence[str] = ()
    environments: Sequence[str] = ()
    releases: Sequence[str] = ()
    occurrences: int = 0
    users: int | None = None


@dataclass(frozen=True, slots=True)
class Patterns:
    """The result of `Client.patterns`.

    Attributes:
        messages: the number of matches that were examined.
        patterns: in the order of `sort`, by default the most frequent first.
        trend_start, trend_step: the start of the first step of each trend, and the length of a step.
        more_patterns: some were left out because of `top`.
        approximate: the answer is partial.
        note: what was left out, if it is partial.
        hint: why nothing matched, if the server can tell.
        suggestion: the query that was probably meant; else "".
        unmatched: the messages that did not fit an `extract` or `regexp` stage.
        hidden: with `marks`, the number of ignored and resolved kinds.
    """

    messages: int
    patterns: Sequence[Pattern]
    trend_start: datetime
    trend_step: timedelta
    more_patterns: bool
    approximate: bool
    note: str
    hint: str
    unmatched: int
    suggestion: Suggestion = NO_SUGGESTION
    hidden: int = 0

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Convert a response of `GET /v1/patterns`."""
        patterns = [
            Pattern(
                pattern=listed["pattern"],
                query=listed["query"],
                messages=listed["messages"],
                level=listed["level"] or "",
                trend=listed["trend"],
                first=datetime.fromisoformat(listed["first"]),
                last=datetime.fromisoformat(listed["last"]),
                example=(example := listed["example"] or {}).get("text", example.get("msg", "")),
                example_id=example.get("id", ""),
                title=listed.get("title", listed["pattern"]),
                example_service=example.get("service", ""),
                example_cause=example.get("error", {}).get("summary", ""),
                category=listed.get("category", ""),
                kind=listed.get("kind", ""),
                back=listed.get("back", False),
                excepted=tuple(listed.get("except", ())),
                environments=tuple(listed.get("environments", ())),
                releases=tuple(listed.get("releases", ())),
                occurrences=listed.get("occurrences", listed["messages"]),
                users=listed.get("users"),
            )
            for listed in document["patterns"]
        ]
        return cls(
            messages=document["messages"],
            patterns=patterns,
            trend_start=datetime.fromisoformat(document["trend"]["from"]),
            trend_step=timedelta(seconds=document["trend"]["step_s"]),
            more_patterns=document["more_patterns"],
            hidden=document.get("hidden", 0),
            approximate=document["approximate"],
            note=document.get("note", ""),
            hint=document.get("hint", ""),
            unmatched=document.get("unmatched", 0),
            suggestion=Suggestion.of(document),
        )
