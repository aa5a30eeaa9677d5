"""Recognises background failures: those that a service also has on ordinary days, so that ranking can demote them.

It judges by counts, not by wording. There are two cases: an everyday error that only grew with the traffic, and a 5xx
status with which a site always answers bots or requests for missing pages.
"""

from collections import Counter
from collections.abc import Mapping
from statistics import median_low

from common.analysis.changes.baseline_periods import Timeline
from common.analysis.changes.ranking.internet_noise import MIN_REQUESTS, is_refusal
from common.analysis.changes.ranking.message_kinds_behind_finding import is_due_to
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.time_series import Deviation, LineSeries, Severity
from common.error_tracking import merging_url_paths
from common.query.error_tracking import classify_record
from common.query.error_tracking.http_requests import Request
from common.text.lazy_regex import lazy_regex

MIN_DAYS = 3  # One outage may touch two days.
MANY_REQUESTS = 20  # A route with this many requests has users, even if it has never worked.
CLEAR_FACTOR = 2  # An error is unusual above this multiple of its earlier count or share.
REFUSING_STATUS = "503"  # Rate limits and bot filters answer with it, on any route.

_STATIC_FILE = lazy_regex(r"(?i)\.(?:css|js|map|ico|png|jpe?g|gif|svg|webp|woff2?|ttf|txt)$")

_Requests = Mapping[LineSeries, Request]


def is_background(finding: Deviation, service: ServiceSeries, timeline: Timeline) -> bool:
    """True if a service fails as it usually does, and only its visitors have changed."""
    if finding.is_fall or finding.slowdown:
        return False
    return _is_usual_answer(finding, service, timeline) or _follows_traffic(finding, service, timeline)


def _follows_traffic(finding: Deviation, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether an everyday error has risen only because the service has more traffic.

    Two things must hold: its count is not far above the highest count of earlier days, and its share of the traffic is
    not far above its usual share. Either alone is not enough, because an outage may repeat an earlier one, and clients
    retry during an outage.
    """
    series = finding.series
    daily = {day: series.total(day) for day in timeline.days.values()}
    if len(daily) < MIN_DAYS or is_refusal(series):
        return False
    median = median_low(daily.values())
    if not median or series.total(timeline.range) > CLEAR_FACTOR * max(daily.values()):
        return False

    # Measure the error's share of the visits on days without an incident, and apply it to the finding's traffic.
    ordinary_days = [day for day, lines in daily.items() if lines <= CLEAR_FACTOR * median]
    visits = [kind for kind in service.kinds if _is_visit(kind) and kind.total(*ordinary_days)]
    if not visits:
        return False
    usual_share = series.total(*ordinary_days) / sum(kind.total(*ordinary_days) for kind in visits)
    traffic = sum(kind.lines_between(timeline.range, finding.start_ms, finding.end_ms) for kind in visits)
    return finding.lines <= CLEAR_FACTOR * usual_share * traffic


def _is_visit(kind: LineSeries) -> bool:
    """True if a kind measures traffic: requests without a server error or, in an error log, refused requests.

    Other kinds do not count, because they may be logged with each error, and would then rise with it.
    """
    if classify_record.request_of(kind.key or ""):
        return kind.severity is not Severity.ERROR
    return is_refusal(kind)


def _is_usual_answer(finding: Deviation, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether a finding about a 5xx status only shows how the site normally answers bots or missing pages.

    Some sites answer unknown paths with a 5xx instead of 404 (`means_not_found`), and some rate limiters answer with
    503 (`means_refused`). Earlier days show whether this site does so. The result is True if the finding disappears
    without the requests that this explains.

    A *kind* is one method, path and status, such as "GET /users/7 503". A *route* merges the kinds with similar paths.
    A *probe* is a vulnerability scanner's request.
    """
    failed = classify_record.request_of(finding.series.key or "")
    if not failed or not failed.status.startswith("5"):
        return False

    # `routes` maps each kind to its route. `failures` has the kinds with the finding's status.
    routes = {member: kind for kind in service.kinds for member in kind.members}
    requests = {member: request for member in routes if (request := classify_record.request_of(member.key or ""))}
    failures = {kind: request for kind, request in requests.items() if request.status == failed.status}
    means_not_found = _is_usual_for_probes(failed.status, requests, timeline)
    means_refused = failed.status == REFUSING_STATUS and _is_on_most_days(failures, timeline)

    # Count the successes of each target, which is a path together with whether it is read or written.
    successes = Counter[tuple[bool, str]]()
    totals = {route: route.total(timeline.range, *timeline.history) for route in service.kinds}
    for kind, request in requests.items():
        if _is_success(request):
            successes[_target(request)] += totals[routes[kind]]
    # Find the targets that really exist, and the requests for them that failed (`lost`). One success proves that a page
    # exists, but behind a bot filter it takes several, because a filter lets a bot through now and then.
    served = {target for target, lines in successes.items() if lines >= MIN_REQUESTS or not means_refused}
    lost = sum(kind.total(timeline.range) for kind, request in failures.items() if _target(request) in served)

    def is_usual(kind: LineSeries) -> bool:
        """Check whether a kind of failed request is explained by the site's normal behaviour."""
        request = failures.get(kind)
        if not request:
            return False

        # A page that exists should not fail, except for a few requests that the rate limiter refused.
        if _target(request) in served:
            return means_refused and lost <= MIN_REQUESTS
        if merging_url_paths.is_probe(request):
            return means_refused or means_not_found

        # A static file that has failed before is simply missing.
        if _is_read(request) and _STATIC_FILE.search(request.path) and kind.total(*timeline.history):
            return True

        # A route with many requests has real users, so its failure matters even if it has never worked.
        is_seldom = routes[kind].total(timeline.range) < MANY_REQUESTS
        return is_seldom and (means_refused or (means_not_found and _is_read(request)))

    return is_due_to(is_usual, finding, service, timeline)


def _is_read(request: Request) -> bool:
    return request.method in ("GET", "HEAD")


def _target(request: Request) -> tuple[bool, str]:
    return _is_read(request), request.path


def _is_success(request: Request) -> bool:
    """Check whether a request succeeded.

    A redirect counts only after a form, since sites redirect any path to HTTPS.
    """
    is_accepted_form = request.status in ("302", "303") and not _is_read(request)
    return request.status < "3" or request.status == "304" or is_accepted_form


def _is_on_most_days(requests: _Requests, timeline: Timeline) -> bool:
    days = sum(any(day in kind.steps for kind in requests) for day in timeline.days.values())
    return days >= max(MIN_DAYS, len(timeline.days) / 2)


def _is_usual_for_probes(status: str, requests: _Requests, timeline: Timeline) -> bool:
    """Check whether the site answered scanners with `status` on several earlier days, and more often than with 404."""
    lines = Counter[str]()
    days = set[int]()
    for kind, request in requests.items():
        if request.status in (status, "404") and merging_url_paths.is_probe(request):
            lines[request.status] += kind.total(*timeline.history)
            if request.status == status:
                days.update(days_ago for days_ago, day in timeline.days.items() if kind.total(day))
    return len(days) >= MIN_DAYS and lines[status] > lines["404"]
