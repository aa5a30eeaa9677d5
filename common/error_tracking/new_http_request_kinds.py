"""Tells an alert rule which kinds of HTTP requests are new, so that a scanner's thousand paths do not each notify.

Many rare paths with one status are a *flood* (see `merging_url_paths`). The rule does not remember these paths, which
would fill its memory. It remembers one *stand-in* for them, the flood's template such as `<*> /<*> 404`. So a path of a
flood is still reported when it recurs often enough to stand out.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from common.error_tracking import merging_url_paths
from common.error_tracking.known_kinds import TEMPLATE_FORMS, FormRow, GroupForm, KnownKinds, MessageKind
from common.query.error_tracking import classify_record
from common.query.error_tracking.http_requests import Request
from common.query.error_tracking.wildcard_matching import ANY, ANY_PATH

RECENT_MS = 600_000  # The count of an unknown request ends when it has not occurred for this long.
COUNTED_REQUESTS = 3_000  # limit on the unknown requests that are counted

_Group = tuple[str | None, ...]


class _Recent(NamedTuple):
    request: Request
    messages: int
    last_ms: int


class NewRequests:
    """Adds the rules for requests to those of a `KnownKinds`. All other keys pass through unchanged."""

    def __init__(self, known: KnownKinds) -> None:
        self._known = known
        self._recent_counts: dict[GroupForm, _Recent] = {}  # ordered by their last arrival
        self._keys_to_remember: dict[GroupForm, list[GroupForm]] = {}  # for the keys of the last `new_kinds`

    def count(self, key: GroupForm, messages: int, time_ms: int) -> None:
        """Count newly arrived messages of an unknown kind of request. Other kinds are ignored.

        It first evicts the counts that have been idle for RECENT_MS, or the oldest ones if there are too many.
        """
        request = _request_of(key)
        if not request:
            return
        self._evict_counts(time_ms)

        # Removing and inserting the key moves it to the end, so the dict stays ordered from oldest to newest.
        earlier = self._recent_counts.pop(key, None)
        self._recent_counts[key] = _Recent(request, messages + (earlier.messages if earlier else 0), time_ms)

    def _evict_counts(self, now_ms: int) -> None:
        """Drop the counts of requests that have not occurred for RECENT_MS, and make room for one more count."""
        while self._recent_counts:
            # `_recent_counts` is ordered by the last occurrence of each request, the oldest first.
            oldest = next(iter(self._recent_counts))
            has_room = len(self._recent_counts) < COUNTED_REQUESTS
            is_fresh = now_ms - self._recent_counts[oldest].last_ms < RECENT_MS
            if has_room and is_fresh:
                break
            del self._recent_counts[oldest]

    def new_kinds(self, first_ms: Mapping[GroupForm, int]) -> list[MessageKind]:
        """Return the kinds of messages that are new among some keys, oldest first.

        `first_ms` has the time of each key's first message. Requests are grouped by status and merged into templates.
        Other keys are judged by `KnownKinds`.

        A scanner's many paths form one *flood*. They would fill the rule's memory, so `make_known` later remembers a
        single *stand-in* key for them, which is chosen here.
        """
        self._keys_to_remember = {}
        others = {}
        unseen = defaultdict[tuple[_Group, str], dict[Request, int]](dict)
        for key, time_ms in first_ms.items():
            if not (request := _request_of(key)):
                others[key] = time_ms
            elif not self._known.has(key, time_ms):
                unseen[key.group, request.status][request] = time_ms

        # Index the counted and the known keys once. A pass for each group would let a sender with thousands of groups
        # stall the evaluation of all rules.
        keys_by_group = defaultdict[_Group, list[GroupForm]](list)
        if unseen:
            for key in self._recent_counts | self._known.last_ms:
                keys_by_group[key.group].append(key)

        # The floods of several statuses may share a stand-in. They are then one kind, with the first one's template.
        by_stand_in: dict[GroupForm, MessageKind] = {}
        for (group, status), times_ms in unseen.items():
            rows = self._rows(status, times_ms, keys_by_group[group])
            for stand_in, kind in self._new_with_status(group, status, times_ms, rows):
                by_stand_in.setdefault(stand_in, MessageKind(kind.template, [])).forms.extend(kind.forms)
        kinds = [*self._known.new_kinds(others), *by_stand_in.values()]
        return sorted(kinds, key=lambda kind: (first_ms[kind.forms[0]], kind.template))

    def make_known(self, key: GroupForm, time_ms: int) -> None:
        """Add a key that has been judged, or its stand-in, to the known kinds."""
        for known in self._keys_to_remember.get(key, [key]):
            self._known.add(known, time_ms)

    def _new_with_status(
        self, group: _Group, status: str, first_ms: Mapping[Request, int], rows: Mapping[Request, list[Request]]
    ) -> Iterator[tuple[GroupForm, MessageKind]]:
        """Yield (stand-in, kind) for each new kind among the unknown requests that have one group and status.

        `rows` merges the requests into templates such as `/products/<*>`. Very many rare paths, as from a scanner, form
        the *flood* `/<*>`. A *stand-in* is the key that is remembered in place of a request, to save memory; they are
        recorded in `self._keys_to_remember`. A flood is new unless its stand-in is already known. Any other template is
        new unless one of its requests is known. `group` has the values of the rule's `by`.
        """
        for template, members in rows.items():
            unseen = sorted(filter(first_ms.__contains__, members), key=first_ms.__getitem__)
            if not unseen:
                continue
            forms = [_key(group, request) for request in unseen]
            began_ms = first_ms[unseen[0]]

            if template.path == ANY_PATH:
                stand_in = _flood_key(group, status)
                self._known.recognise(stand_in)  # This loads the key from any further source of known keys.
                is_new = not self._known.has(stand_in, began_ms)
                self._keys_to_remember |= _keys_to_remember_of_flood(stand_in, forms, status, is_new=is_new)
            else:
                stand_in = forms[0]
                is_new = self._register_template([_key(group, member) for member in members], forms, began_ms)
            if is_new:
                yield stand_in, MessageKind(classify_record.exact(_shown_request(template, unseen).kind), forms)

    def _register_template(self, member_keys: list[GroupForm], unseen_keys: list[GroupForm], first_ms: int) -> bool:
        """Choose what to remember of a template such as `GET /products/<*> 500`, and return whether it is new.

        `member_keys` are all requests that fit the template. `unseen_keys` are the unknown ones, the first of which
        arrived at `first_ms`. The template is new if no member was known by then.
        """
        known_keys = [key for key in member_keys if self._known.has(key, first_ms)]
        # Normally `make_known` remembers each unseen key. But TEMPLATE_FORMS known members are enough to recognise
        # further paths, so to save memory it will renew those instead.
        if len(known_keys) >= TEMPLATE_FORMS:
            self._keys_to_remember |= dict.fromkeys(unseen_keys, known_keys[:TEMPLATE_FORMS])
        return not known_keys

    def _rows(
        self, status: str, unseen: Mapping[Request, int], keys: Iterable[GroupForm]
    ) -> dict[Request, list[Request]]:
        """Merge the unseen, recent and known requests with one status into templates, and return the requests of each.

        Unseen requests are being judged now, recent ones are unknown but were counted lately, and known ones are in the
        rule's memory. The known ones only help to recognise which segments of a path vary. The result always has an
        entry for the *flood* `/<*>`, which collects the many rare paths of a scanner, and may be empty. `keys` has the
        recent and the known keys of the group.
        """
        alike = [key for key in keys if key.signature.endswith(status)]

        # An unseen request counts once, unless it has a recent count. Known requests join the templates without a
        # count.
        counts = dict.fromkeys(unseen, 1)
        counts |= {recent.request: recent.messages for key in alike if (recent := self._recent_counts.get(key))}
        known = filter(None, (_request_of(key) for key in alike if key in self._known.last_ms))
        rows = merging_url_paths.by_values([*counts, *known])

        # Move the rows that form a flood, or are noise, into the flood's entry.
        totals = {template: sum(counts.get(member, 0) for member in members) for template, members in rows.items()}
        totals = {template: total for template, total in totals.items() if total}
        noise = {row for row, total in totals.items() if merging_url_paths.is_noise(row, total)}
        flood = merging_url_paths.flood_among(totals) | noise
        rows[Request(ANY, ANY_PATH, status)] = [member for template in flood for member in rows.pop(template)]
        return rows


def _keys_to_remember_of_flood(
    flood_key: GroupForm, request_keys: list[GroupForm], status: str, *, is_new: bool
) -> dict[GroupForm, list[GroupForm]]:
    """Return, for each request of a flood, the keys that the alert rule should remember in its place.

    A flood is many rare paths with one status, as from a scanner. They would fill the rule's memory, so the single
    `flood_key`, such as `<*> /<*> 404`, stands in for all of them.
    """
    to_remember = {key: [flood_key] for key in request_keys}
    # A proxy's status means an outage of real pages. Also remember some of those, or they would be reported again, one
    # by one.
    if is_new and status in merging_url_paths.PROXY_STATUSES:
        to_remember |= {key: [flood_key, key] for key in request_keys[:TEMPLATE_FORMS]}
    return to_remember


def _shown_request(template: Request, requests: list[Request]) -> Request:
    """Return the request or the template that a notification shows for some new `requests`, which fit `template`."""
    if len(requests) == 1:
        return requests[0]
    # The catch-all template `/<*>` is built anew, so that it names the method if all requests have the same one.
    if template.path == ANY_PATH:
        return merging_url_paths.flood_template(requests)
    return template


def with_stand_in(row: FormRow) -> FormRow:
    """Return a row of past messages as a rule should learn it: a scanner's path is replaced by its stand-in."""
    request = _request_of(row.key)
    if request and merging_url_paths.is_noise(request, row.messages):
        return row._replace(key=_flood_key(row.key.group, request.status))
    return row


def _flood_key(group: _Group, status: str) -> GroupForm:
    """The stand-in of a flood. One scanner gets several statuses, so these share one."""
    return _key(group, Request(ANY, ANY_PATH, "404" if status in merging_url_paths.SCANNER_STATUSES else status))


def _request_of(key: GroupForm) -> Request | None:
    return None if key.form else Request.parse(key.signature)


def _key(group: _Group, request: Request) -> GroupForm:
    return GroupForm(group, "", request.kind)
