"""Merges the kinds of requests that have one status, where their paths differ without telling problems apart.

The shape of a path hides only numbers and ids. Two further cases show only among several paths:

- *Names*: `/products/red-shoe` and `/products/blue-hat` become `/products/<*>`.
- A *flood*: a scanner tries a thousand paths, or a proxy has lost its backend. These paths become `/<*>`.
"""

import statistics
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from common.query.kinds.requests import Request
from common.query.kinds.terms import ANY, ANY_PATH
from common.regex import lazy_regex

# A healthy server answers made-up paths and methods with these. 444 and 499 are nginx's.
SCANNER_STATUSES = frozenset(map(str, (301, 302, 307, 308, 400, 403, 404, 405, 410, 444, 499, 501, 505)))
OUTAGE_STATUSES = frozenset(("502", "503"))  # A proxy answers all paths with these while its backend is down.
FLOOD_PATHS = 6  # So many paths with one of the statuses above are a flood.
OTHER_FLOOD_PATHS = 12  # With any other status, each path is more likely to be a problem of its own.
RECURRING = 3  # A path stands out of a flood if it has this many times the requests of the median one.
FEWEST_NAMES = 3  # A segment varies if it has this many different names. Two are enough for slugs in a collection.
DEEPEST_NAME = 8  # Only so many segments of a path are compared.

_COLLECTION = lazy_regex(r"(?!settings|accounts|status|ops|apis)[a-z_-]+s|[a-z]|blog|wiki|tag|category|product|user")
_API_ROOT = lazy_regex(r"api|rest|rpc|admin|auth|internal|v\d+|\*")
_ACTION = lazy_regex(
    r"|\*|(?:new|add|create|edit|update|delete|remove|list|search|export|import|upload|download|bulk|batch|sync|me"
    r"|log[io]\w+|sign\w*|register|reset|confirm|cancel|refund|checkout|profile|settings|status|stats)(?:[-_.].*)?"
)
_PROBE = lazy_regex(
    r"(?i)^-$|/\.|/wp-|cgi-bin|phpmyadmin|actuator|\.(?:php\d?|aspx?|jsp|cgi|env|ini|sql|bak|old|ya?ml)(?:$|/)"
)


def by_names(requests: Iterable[Request]) -> dict[Request, list[Request]]:
    """Templates such as `GET /products/<*> 500`, each with its requests. Any other request is its own template."""
    members = {request: [request] for request in requests}
    for place in range(2, DEEPEST_NAME + 1):  # A path begins with a slash, so place 1 is its first segment.
        siblings = defaultdict[Request, dict[str, Request]](dict)
        for request in members:
            segments = request.path.split("/")
            if request.status in SCANNER_STATUSES or len(segments) <= place or _ACTION.fullmatch(segments[place]):
                continue
            path = "/".join([*segments[:place], ANY, *segments[place + 1 :]])
            siblings[request._replace(path=path)][segments[place]] = request
        for template, by_name in siblings.items():
            if _are_names(by_name, parent=template.path.split("/")[place - 1]):
                members[template] = [member for request in by_name.values() for member in members.pop(request)]
    return members


def flood_among(counts: Mapping[Request, int]) -> set[Request]:
    """Those of some requests with one status that are a flood; `counts` says how often each has occurred."""
    if len(counts) < FLOOD_PATHS:
        return set()
    status = next(iter(counts)).status
    if status not in SCANNER_STATUSES | OUTAGE_STATUSES:
        rare = {request for request, count in counts.items() if count < RECURRING}
        return rare if len(rare) >= OTHER_FLOOD_PATHS else set()

    least = RECURRING * statistics.median_low(counts.values())
    flood = {request for request, count in counts.items() if count < least or is_noise(request, count)}
    if status in OUTAGE_STATUSES and sum(count >= RECURRING for count in counts.values()) >= FLOOD_PATHS:
        is_scanned = len(flood) > 10 * (len(counts) - len(flood))  # Visitors' paths are never that even.
        return flood if is_scanned else set(counts)
    return flood if len(flood) >= FLOOD_PATHS else set()


def flood_template(requests: Collection[Request]) -> Request:
    """The template of a flood, which names the method if there is only one."""
    first = next(iter(requests))
    has_one_method = all(request.method == first.method for request in requests)
    return Request(first.method if has_one_method else ANY, ANY_PATH, first.status)


def is_noise(request: Request, count: int) -> bool:
    """True for a refused request that is rare, or that asks for a favourite of scanners, such as `/.env`."""
    return request.status in SCANNER_STATUSES and (count < RECURRING or bool(_PROBE.search(request.path)))


def _are_names(segments: Collection[str], *, parent: str) -> bool:
    if ANY in segments:  # A rule has merged these names before.
        return True
    slugs = sum("-" in segment for segment in segments)
    if _COLLECTION.fullmatch(parent):
        return len(segments) >= FEWEST_NAMES or slugs > 1
    return slugs >= FEWEST_NAMES and not _API_ROOT.fullmatch(parent)
