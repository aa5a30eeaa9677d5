"""Builds the time series that the detectors examine, from counts of lines by service, kind and level.

A *kind* is a class of similar messages, identified by its *key*. Kinds that differ only in a varying word are merged
into one *template*: "login ann" and "login bob" become "login <*>". The requests of vulnerability scanners get no
series of their own. So neither a new user nor a scanner looks like a change.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from statistics import median_low
from typing import NamedTuple

from common.analysis.changes.baseline_periods import SteppedPeriod
from common.analysis.changes.log_queries import CountsByGroup
from common.analysis.changes.time_series import LineSeries, Severity, StepsByPeriod, sum_steps
from common.error_tracking import merging_similar_kinds, merging_url_paths
from common.error_tracking.divided_kinds import DividedKinds
from common.query.error_tracking import classify_record
from common.query.error_tracking.http_requests import Request
from common.query.error_tracking.wildcard_matching import ANY, ANY_PATH
from common.query.grouping.group_by_dimensions import RECORD_KIND
from common.query.levels.log_levels import LEVELS, WARN
from common.query.reducers import message_templates
from common.query.reducers.message_templates import Paced

DIMENSIONS = f"@service, {RECORD_KIND}, level"
# Patterns do not merge short texts, such as "login ann". With so many different words, they are merged here anyway.
MANY_NAMES = 20
SHORT_FIXED_SHARE = 0.3

_LEVEL_TERMS = {Severity.HARMLESS: "-level>=warn", Severity.TROUBLE: "level=warn", Severity.ERROR: "level>=error"}

_CountsBySeverity = list[tuple[Severity, StepsByPeriod]]


class ServiceSeries(NamedTuple):
    """The time series of one service.

    Attributes:
        total: all of its lines.
        kinds: one series for each kind or template.
        failures: first all of its errors together, then one series for each 5xx status.
    """

    total: LineSeries
    kinds: list[LineSeries]
    failures: list[LineSeries]

    @property
    def errors(self) -> LineSeries:
        return self.failures[0]


def by_service(counts: CountsByGroup, period: SteppedPeriod, paced: Paced) -> Iterator[ServiceSeries]:
    """Yield the time series of each service: one for all its lines, one per kind of message, and its failure totals.

    `counts` maps (service, key, level) to the numbers of lines over time, where the key identifies a kind (class of
    similar messages). `period` is the range of the report. `paced` wraps long loops, so that other work can run in
    between.
    """
    services = defaultdict[str | None, dict[str, _CountsBySeverity]](dict)
    for (service, key, level), steps in paced(counts.items()):
        services[service].setdefault(classify_record.listed(key or ""), []).append((_severity_of(level), steps))

    for service, by_key in services.items():
        # HTTP requests and other lines are merged into templates in different ways.
        requests = {}
        others = {}
        for key, by_level in paced(by_key.items()):
            if request := classify_record.request_of(key):
                requests[request] = LineSeries(service, sum_steps(steps for _, steps in by_level), key)
            else:
                others[key] = by_level
        kinds = [*_request_series(service, requests, period), *_text_series(service, others, paced)]
        divided = DividedKinds(paced(others))
        for kind in paced(kinds):
            for series in (kind, *kind.members):
                series.has_parts = divided.has_parts(series.key or "")

        failures = _failure_totals(service, by_key, requests)

        # `_request_series` has left out the requests of vulnerability scanners, but they still count for the total.
        members = {member for kind in kinds for member in kind.members}
        probes = [series for series in requests.values() if series not in members]
        total = sum_steps(series.steps for series in (*kinds, *probes))
        yield ServiceSeries(LineSeries(service, total), kinds, failures)


def _failure_totals(
    service: str | None, counts_by_kind: Mapping[str, _CountsBySeverity], requests: Mapping[Request, LineSeries]
) -> list[LineSeries]:
    """Return a series that counts all errors of a service, followed by one for each of its 5xx statuses."""
    error_counts = []
    for counts_by_severity in counts_by_kind.values():
        error_counts += [step_counts for severity, step_counts in counts_by_severity if severity is Severity.ERROR]
    # The key None means that the series is not limited to one kind of message.
    all_errors = LineSeries(
        service, sum_steps(error_counts), key=None, severity=Severity.ERROR, condition=_LEVEL_TERMS[Severity.ERROR]
    )

    totals = [all_errors]
    server_error_statuses = {request.status for request in requests if request.status.startswith("5")}
    for status in sorted(server_error_statuses):
        step_counts = sum_steps(series.steps for request, series in requests.items() if request.status == status)
        any_request_key = classify_record.exact(Request(ANY, ANY_PATH, status).kind)
        totals.append(LineSeries(service, step_counts, any_request_key, Severity.ERROR))
    return totals


def _severity_of(level: str | None) -> Severity:
    if level == WARN:
        return Severity.TROUBLE
    return Severity.ERROR if level in LEVELS[LEVELS.index(WARN) :] else Severity.HARMLESS


def _request_series(
    service: str | None, requests: Mapping[Request, LineSeries], period: SteppedPeriod
) -> Iterator[LineSeries]:
    """Yield a series for each template of HTTP requests, leaving out the probes of vulnerability scanners.

    A template merges the requests whose paths differ only in a value, such as /users/ann and /users/bob. A 5xx status
    is an error. A 4xx status is a warning (TROUBLE) only if the same path also has requests that succeed.
    """
    # Scanners ask for paths that have never worked, so only those can be probes.
    working_paths = {request.path for request in requests if not _is_rejected(request)}
    unknown = {
        request: series.total(period) for request, series in requests.items() if request.path not in working_paths
    }
    probes = _scanner_probes({request: lines for request, lines in unknown.items() if lines})

    real_requests = (request for request in requests if request not in probes)
    for template, members in merging_url_paths.by_values(real_requests).items():
        severity = Severity.HARMLESS
        if template.status.startswith("5"):
            severity = Severity.ERROR
        elif template.status.startswith("4") and any(member.path in working_paths for member in members):
            severity = Severity.TROUBLE
        kinds = [requests[member] for member in members]
        steps = sum_steps(kind.steps for kind in kinds)
        yield LineSeries(service, steps, classify_record.exact(template.kind), severity, members=kinds)


def _is_rejected(request: Request) -> bool:
    """True if the status is typical for a path that does not exist. After a POST, a redirect means success."""
    if request.status.startswith("3") and request.method not in ("GET", "HEAD"):
        return False
    return request.status.startswith("4") or request.status in merging_url_paths.SCANNER_STATUSES


def _scanner_probes(unknown: Mapping[Request, int]) -> set[Request]:
    """Select the requests that look like a scanner's probes. `unknown` counts those for paths that never succeeded.

    A scanner tries many paths a few times each. So if there are many paths, all are probes except those that are
    several times as frequent as the median one. Rare refusals, and favourites such as `/.env`, always are.
    """
    usual = median_low(unknown.values()) if len(unknown) >= merging_url_paths.FLOOD_PATHS else 0
    return {
        row
        for row, lines in unknown.items()
        if lines < merging_url_paths.RECURRING * usual or merging_url_paths.is_noise(row, lines)
    }


def _text_series(service: str | None, by_key: Mapping[str, _CountsBySeverity], paced: Paced) -> Iterator[LineSeries]:
    """Yield the series of the lines that are not HTTP requests: one for each template and severity.

    A template such as "login <*>" merges the kinds "login ann" and "login bob", which its series lists as `members`.
    Those that the detectors should also judge on their own are listed as `variants`. `by_key` has the counts of each
    kind, split by severity.
    """
    for template, members in paced(_templates(by_key, paced)):
        levels = sorted({level for member in members for level, _ in by_key[member]})
        for level in levels:
            # A query for the series must name the level only if the template has several.
            condition = _LEVEL_TERMS[level] if len(levels) > 1 else ""
            kinds = {}
            for key in members:
                if steps := sum_steps(steps for line_level, steps in by_key[key] if line_level is level):
                    kinds[key] = LineSeries(service, steps, key, _effective_severity(level, key), condition=condition)
            if len(kinds) == 1:
                yield from kinds.values()
                continue
            # If the varying word has few values, they may name jobs or databases, which can fail separately. Many
            # values are probably user names, and then only alarming words are judged on their own.
            has_few = len(members) < message_templates.OPEN_VALUES
            variants = [kind for key, kind in kinds.items() if has_few or message_templates.adds_trouble(key, template)]
            steps = sum_steps(kind.steps for kind in kinds.values())
            severity = _effective_severity(level, template)
            yield LineSeries(
                service, steps, template, severity, condition=condition, variants=variants, members=list(kinds.values())
            )


def _templates(all_keys: Iterable[str], paced: Paced) -> Iterator[tuple[str, list[str]]]:
    """Merge similar kinds of messages into templates such as "login <*>", and yield each with the keys that it covers.

    A key identifies a kind. A first pass merges even short texts, if at least MANY_NAMES of them are alike. A second
    pass applies the usual, stricter rules to the rest. Exceptions are merged as in Errors, and requests not at all.
    """
    forms = []
    exceptions = []
    for key in all_keys:
        match classify_record.category_of(key):
            case "pattern":
                forms.append(key)
            case "exception":
                exceptions.append(key)
            case "request":
                yield key, [key]
    yield from merging_similar_kinds.merged(dict.fromkeys(exceptions, 1), paced)
    unmerged = []
    for template, members in message_templates.merged(forms, paced, fewest=MANY_NAMES, fixed_share=SHORT_FIXED_SHARE):
        if len(members) > 1:
            yield template, members
        else:
            unmerged += members
    yield from message_templates.merged(unmerged, paced)


def _effective_severity(level: Severity, key: str) -> Severity:
    """Raise the severity of a log level if the kind is an exception, or has a word such as "refused"."""
    if classify_record.category_of(key) == "exception":
        return Severity.ERROR
    return max(level, Severity.TROUBLE) if message_templates.names_trouble(key) else level
