"""Merges the kinds of HTTP requests whose paths differ only in a value, such as a product's name.

The shape of a path (`/orders/*`) hides only what is certainly a number or an id. Other values can be recognised only by
comparing several paths with the same status:

- *Tokens* and languages: `/en/s/*` and `/de/s/NUVXPbY` become `/<*>/s/<*>`.
- *Names*: `/products/red-shoe` and `/products/blue-hat` become `/products/<*>`.
- A *flood*: a scanner tries a thousand paths, or a proxy has lost its backend. These paths become `/<*>`.

A failure that is merged by mistake goes unreported, so in case of doubt, paths stay apart.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from common.query.error_tracking.http_requests import Request
from common.query.error_tracking.wildcard_matching import ANY, ANY_PATH
from common.text.lazy_regex import lazy_regex

# A healthy server answers made-up paths and methods with these. 444 and 499 are nginx's.
SCANNER_STATUSES = frozenset(map(str, (301, 302, 307, 308, 400, 403, 404, 405, 410, 444, 499, 501, 505)))
# A proxy answers all paths with one of these while it refuses a client, or while its backend is down.
PROXY_STATUSES = frozenset(("401", "429", "502", "503"))
FLOOD_PATHS = 6  # So many paths with one of the statuses above are a flood.
OTHER_FLOOD_PATHS = 12  # With any other status, each path is more likely to be a problem of its own.
RECURRING = 3  # A path with fewer requests is rare. One stands out of a flood with this many times the usual count.
BUSY_SHARE = 0.1  # In an outage, the usual count is the lowest among this share of the busiest paths.
FEWEST_NAMES = 5  # So many different segments at one place are names. After a _COLLECTION, two are enough.
FEWEST_INNER_NAMES = 3  # This applies instead if a fixed word follows. After a plural, `auth` or `sso`, two suffice.
DEEPEST_NAME = 8  # Only so many segments of a path are compared.

_COLLECTION = lazy_regex(
    r"(?:product|article|post|page|tag|topic|author|brand|item|recipe|book|course|collection|blog)s?|categor(?:y|ies)"
    r"|users|profiles|members|people|customers|repos|orgs|teams|projects|files|images|avatars|docs|news|wiki|[a-z]"
)
_API_ROOT = lazy_regex(r"apis?|rest|rpc|admin|internal|settings|v\d+|<?\*>?")
_ACTION = lazy_regex(
    r"(?:new|add|create|edit|update|delete|remove|list|search|export|import|upload|download|bulk|batch|sync|me"
    r"|password|invite|verify|(?:de)?activate|(?:un)?subscribe|forgot|change|token|refresh|auth\w*|count|preview|publish"
    r"|log[io]\w+|sign\w*|register|reset|confirm|cancel|refund|checkout|profile|settings|status|stats)(?:[-_.]\w+)?"
)
_DOCUMENT = lazy_regex(r"(?i).+\.(?:png|jpe?g|gif|webp|svg|pdf|csv|txt|docx?|xlsx?|pptx?|zip|mp[34])")
_SLUG = lazy_regex(r"\w++(?:-\w++)++")
_LANGUAGE = r"(?<=^/)(?:en|de|fr|es|it|pt|nl|pl|sv|da|fi|cs|ru|uk|tr|ar|ja|ko|zh)(?:[-_][A-Za-z]{2})?(?=/)"
_WORDS = r"[A-Z]?[a-z]{2,}[A-Z][a-z]{3}|[a-z]{3,}[A-Z]{2,}\b|[a-z]{1,5}\d+[a-z]{4,}\b"  # getUser, exportPDF, s3upload
# A token has capitals or digits within it, or is a code such as LH706 or 720p.
# The first segment of a path, or the one after `/api` or `/v1`, is never taken for a token.
_RANDOM = rf"(?<=./)(?<!/api/)(?<!/v\d/)(?!{_WORDS})(?:(?=[\w-]+[A-Z]|[\w-]*\d[a-z])[\w-]{{6,}}+|[A-Z]*\d\d\w*+)"
_ENCODED = r"(?<=./)(?:[^/%]*+%[^/.]++|[\da-f]{2}(?=/\*))"  # a percent-encoded segment, or the `ab` of `/ab/HASH`
_VALUE = lazy_regex(rf"{_LANGUAGE}|{_ENCODED}|{_RANDOM}|(?<=/)\*")
_PROBE = lazy_regex(
    r"(?i)^-$|^/\*|/\.(?!well-known)|/wp-|cgi-bin|xmlrpc|php(?:myadmin|info|unit)|actuator|\.(?:env|ini|sql|bak|old)$"
)


def by_values(requests: Iterable[Request]) -> dict[Request, list[Request]]:
    """Group requests into templates such as `GET /products/<*> 500`, and return the requests of each template.

    Tokens are masked first. Then, for each position in the path, requests that differ only there are merged if those
    segments look like names. A request that merges with no other is its own template.
    """
    members = _by_tokens(requests)
    for place in range(2, DEEPEST_NAME + 1):  # A path begins with a slash, so place 1 is its first segment.
        for template, by_name in _siblings(members, place).items():
            if _are_names(by_name, template, place):
                merged = [member for request in by_name.values() for member in members.pop(request)]
                members.setdefault(template, []).extend(merged)

    # A template with a single request is replaced by that request, so that nothing is masked needlessly.
    return {template if len(merged) > 1 else merged[0]: merged for template, merged in members.items()}


def _siblings(requests: Iterable[Request], depth: int) -> dict[Request, dict[str, Request]]:
    """Group the requests that differ only in one segment of their path, and return the groups by template.

    `depth` is the position of that segment, counted from 1. With 2, `/products/red-shoe` and `/products/blue-hat` are
    grouped under `/products/<*>`, with the keys "red-shoe" and "blue-hat". A request is left out if its path is too
    short, or if the segment cannot be the name of a thing, like the last one of `/products/search`.
    """
    siblings_by_template = defaultdict[Request, dict[str, Request]](dict)
    for request in requests:
        segments = request.path.split("/")
        if depth < len(segments) and _may_be_name(segments[depth:], request.status):
            masked_path = "/".join([*segments[:depth], ANY, *segments[depth + 1 :]])
            template = request._replace(path=masked_path)
            siblings_by_template[template][segments[depth]] = request
    return siblings_by_template


def flood_among(counts: Mapping[Request, int]) -> set[Request]:
    """Return the requests that form a *flood*, such as a scanner's attempts or an outage of all paths, or an empty set.

    `counts` has the number of messages of each request, and all have one status. A flood needs many different paths. A
    path that is far more frequent than the usual one is left out, because it is probably a problem of its own.
    """
    areas = set(map(_area_of, counts))
    # An area is the first two segments of a path. A few areas with varying values are not a flood.
    if len(areas) < FLOOD_PATHS and len(counts) < 2 * OTHER_FLOOD_PATHS:
        return set()

    # For a status that is not typical of scanners or proxies, only a large number of rare paths is a flood.
    status = next(iter(counts)).status
    if status not in SCANNER_STATUSES | PROXY_STATUSES:
        rare = {request for request, count in counts.items() if count < RECURRING}
        return rare if len(rare) >= OTHER_FLOOD_PATHS else set()

    # Otherwise compare each path with a usual one: the median, or a busy one for a proxy's status.
    usual_rank = len(counts) // 2
    if status in PROXY_STATUSES:  # Visitors prefer some pages, which must not stand out of an outage for that.
        usual_rank = int(BUSY_SHARE * len(counts)) + 1
    usual_count = sorted(counts.values(), reverse=True)[usual_rank]
    flood = {row for row, count in counts.items() if count < RECURRING * usual_count or is_noise(row, count)}
    return flood if len(flood) >= FLOOD_PATHS else set()


def flood_template(requests: Collection[Request]) -> Request:
    """The template of a flood, which names the method if there is only one."""
    first = next(iter(requests))
    has_one_method = all(request.method == first.method for request in requests)
    return Request(first.method if has_one_method else ANY, ANY_PATH, first.status)


def is_noise(request: Request, count: int) -> bool:
    """True for a refused request that is rare, or that asks for a favourite of scanners, such as `/.env`."""
    if request.status in SCANNER_STATUSES:
        return count < RECURRING or is_probe(request)
    return request.status.startswith("4") and is_probe(request)


def is_probe(request: Request) -> bool:
    """True if a request asks for a favourite of scanners."""
    return bool(_PROBE.search(request.path))


def _area_of(request: Request) -> tuple[str, ...]:
    """The first two segments of a path after leaving out prefixes such as `api` and `v1`."""
    return tuple(segment for segment in request.path.split("/")[1:] if not _API_ROOT.fullmatch(segment))[:2]


def _by_tokens(requests: Iterable[Request]) -> dict[Request, list[Request]]:
    """Group requests whose paths are equal once languages, ids and random tokens are replaced by a wildcard.

    For example, `/en/s/*` and `/de/s/NUVXPbY` both belong to `/<*>/s/<*>`.
    """
    alike = defaultdict[Request, list[Request]](list)
    for request in dict.fromkeys(requests):
        path = _VALUE.sub(ANY, request.path)

        # The path `/<*>` is reserved for a scanner's flood, so a request that would get it stays by itself.
        alike[request if path == ANY_PATH else request._replace(path=path)].append(request)
    return dict(alike)


def _may_be_name(rest: Sequence[str], status: str) -> bool:
    """Check whether the first segment in `rest`, the remainder of a path, could be the name of a thing.

    A final action such as `search` is not. With a status that scanners get, only a slug such as `red-shoe` is.
    """
    segment, *following = rest
    if status in SCANNER_STATUSES and (not _SLUG.fullmatch(segment) or _PROBE.search(f"/{segment}")):
        return False  # A scanner guesses words and files below `/blog` too.
    return bool(segment) and (any(following) or not _ACTION.fullmatch(segment))


def _are_names(segments: Collection[str], template: Request, place: int) -> bool:
    """Check whether the `segments` that differ at one position of a path are names of things, rather than routes.

    In `/products/red-shoe` and `/products/blue-hat` they are names, but in `/api/login` and `/api/search` they are
    routes. `template` is the request with a wildcard at the index `place`. The evidence is the segment before it
    (`parent`), the segments after it, and how many different segments there are.
    """
    if len(segments) == 1:
        return False

    # `words` are the segments without a masked id, and `slugs` counts those with a hyphen, such as `red-shoe`.
    parent, _, *following = template.path.split("/")[place - 1 :]
    words = [segment for segment in segments if "*" not in segment]
    slugs = sum("-" in word for word in words)
    # After a known collection such as `users`, little evidence is needed. But a single plain word among ids is more
    # likely a route, as in `/users/online`, unless the parent is one letter, as in `/u/ann`.
    if _COLLECTION.fullmatch(parent):
        return len(words) > 1 or slugs > 0 or len(parent) == 1
    if all(map(_DOCUMENT.fullmatch, segments)):
        return True
    if template.status in SCANNER_STATUSES or _API_ROOT.fullmatch(parent):
        return False
    names_route_later = any(segment and "*" not in segment for segment in following)  # as in `/sso/<*>/login`
    if names_route_later:
        parent_suggests_names = parent.endswith(("s", "auth", "sso"))
        return len(segments) >= (2 if parent_suggests_names else FEWEST_INNER_NAMES)

    # After a plural such as `products`, every word is evidence. Elsewhere only slugs are.
    likely_names = len(words) if parent.endswith("s") else slugs
    return likely_names >= FEWEST_NAMES
