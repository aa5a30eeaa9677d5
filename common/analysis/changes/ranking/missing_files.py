"""Recognises a 5xx status that only means "not found", as on a site whose error page is broken."""

from collections import Counter
from collections.abc import Mapping

from common.analysis.changes.kinds import ServiceSeries
from common.analysis.changes.periods import Timeline
from common.analysis.changes.ranking.parts import is_due_to
from common.analysis.changes.series import Deviation, LineSeries
from common.query.kinds import keys, paths
from common.query.kinds.requests import Request
from common.regex import lazy_regex

MIN_DAYS = 3  # One outage may touch two days.

_STATIC_FILE = lazy_regex(r"(?i)\.(?:css|js|map|ico|png|jpe?g|gif|svg|webp|woff2?|ttf|txt)$")


def is_about_missing_files(finding: Deviation, service: ServiceSeries, timeline: Timeline) -> bool:
    """True if failed requests ask for what was never served, and the site has long answered such requests that way."""
    failed = keys.request_of(finding.series.key or "")
    if not failed or not failed.status.startswith("5"):
        return False

    members = (member for kind in service.kinds for member in kind.members)
    requests = {member: request for member in members if (request := keys.request_of(member.key or ""))}
    # A redirect shows nothing, since many sites redirect every path to HTTPS.
    served = {request.path for request in requests.values() if request.status < "3" or request.status == "304"}
    means_not_found = _is_usual_for_probes(failed.status, requests, timeline)

    def is_missing(kind: LineSeries) -> bool:
        request = requests.get(kind)
        if not request or request.path in served:
            return False
        if paths.is_probe(request):
            return means_not_found
        has_always_failed = bool(_STATIC_FILE.search(request.path)) and kind.total(*timeline.history) > 0
        return request.method in ("GET", "HEAD") and (means_not_found or has_always_failed)

    return is_due_to(is_missing, finding, service, timeline)


def _is_usual_for_probes(status: str, requests: Mapping[LineSeries, Request], timeline: Timeline) -> bool:
    """True if scanners have got a status on several earlier days, and more often than 404."""
    lines = Counter[str]()
    days = set[int]()
    for kind, request in requests.items():
        if request.status in (status, "404") and paths.is_probe(request):
            lines[request.status] += kind.total(*timeline.history)
            if request.status == status:
                days.update(days_ago for days_ago, day in timeline.days.items() if kind.total(day))
    return len(days) >= MIN_DAYS and lines[status] > lines["404"]
