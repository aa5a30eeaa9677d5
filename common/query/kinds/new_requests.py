"""Tells a rule which kinds of requests are new, so that a thousand paths neither notify nor fill its memory.

A path that `paths` merges does not become known itself. Its template does, as its *stand-in*. So a path of a flood is
still reported when it recurs often enough to stand out.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from common.query.kinds import keys, paths
from common.query.kinds.requests import Request
from common.query.kinds.terms import ANY, ANY_PATH
from common.query.reducers.known_kinds import TEMPLATE_FORMS, FormRow, GroupForm, KnownKinds, MessageKind

RECENT_MS = 600_000  # The count of an unknown request ends when it has not occurred for this long.
MOST_RECENT = 3_000  # limit on the unknown requests that are counted
NOISE = Request(ANY, ANY_PATH, "404")  # the one stand-in for all of SCANNER_STATUSES

_Group = tuple[str | None, ...]


class _Recent(NamedTuple):
    request: Request
    messages: int
    last_ms: int


class NewRequests:
    """Adds the rules for requests to those of a `KnownKinds`. All other keys pass through unchanged."""

    def __init__(self, known: KnownKinds) -> None:
        self._known = known
        self._recent: dict[GroupForm, _Recent] = {}  # the latest last
        self._stand_ins: dict[GroupForm, list[GroupForm]] = {}  # for the keys of the last `new_kinds`

    def count(self, key: GroupForm, messages: int, time_ms: int) -> None:
        """Note the arrival of some messages whose key is unknown."""
        if not (request := _request_of(key)):
            return
        while self._recent:
            oldest = next(iter(self._recent))
            if len(self._recent) < MOST_RECENT and time_ms - self._recent[oldest].last_ms < RECENT_MS:
                break
            del self._recent[oldest]
        earlier = self._recent.pop(key, None)
        self._recent[key] = _Recent(request, messages + (earlier.messages if earlier else 0), time_ms)

    def new_kinds(self, first_ms: Mapping[GroupForm, int]) -> list[MessageKind]:
        """Like `KnownKinds.new_kinds`."""
        self._stand_ins = {}
        others = {}
        unseen = defaultdict[tuple[_Group, str], dict[Request, int]](dict)
        for key, time_ms in first_ms.items():
            if not (request := _request_of(key)):
                others[key] = time_ms
            elif not self._known.has(key, time_ms):
                unseen[key.group, request.status][request] = time_ms

        # The floods of several statuses may share a stand-in. They are then one kind, with the first one's template.
        by_stand_in: dict[GroupForm, MessageKind] = {}
        for (group, status), times_ms in unseen.items():
            for stand_in, kind in self._new_with_status(group, status, times_ms):
                by_stand_in.setdefault(stand_in, MessageKind(kind.template, [])).forms.extend(kind.forms)
        kinds = [*self._known.new_kinds(others), *by_stand_in.values()]
        return sorted(kinds, key=lambda kind: (first_ms[kind.forms[0]], kind.template))

    def make_known(self, key: GroupForm, time_ms: int) -> None:
        """Add a key that has been judged, or its stand-in, to the known kinds."""
        for known in self._stand_ins.get(key, [key]):
            self._known.add(known, time_ms)

    def _new_with_status(
        self, group: _Group, status: str, first_ms: Mapping[Request, int]
    ) -> Iterator[tuple[GroupForm, MessageKind]]:
        """Yield the new kinds among some unknown requests, each with its stand-in."""
        for template, members in self._rows(group, status, first_ms).items():
            unseen = sorted(filter(first_ms.__contains__, members), key=first_ms.__getitem__)
            if not unseen:
                continue
            is_flood = template.path == ANY_PATH
            stand_in = _key(group, NOISE if is_flood and status in paths.SCANNER_STATUSES else template)
            forms = [_key(group, request) for request in unseen]
            self._stand_ins |= {key: [stand_in] for key in forms}

            # A flood is news even if its first few paths have been reported.
            evidence = [stand_in] if is_flood else [stand_in, *(_key(group, member) for member in members)]
            self._known.recognise(stand_in)
            if any(self._known.has(key, first_ms[unseen[0]]) for key in evidence):
                continue
            if is_flood and status in paths.OUTAGE_STATUSES:  # Its busiest paths would soon stand out.
                self._stand_ins |= {key: [stand_in, key] for key in forms[:TEMPLATE_FORMS]}
            shown = paths.flood_template(unseen) if is_flood else template
            yield stand_in, MessageKind(keys.exact((shown if unseen[1:] else unseen[0]).kind), forms)

    def _rows(self, group: _Group, status: str, unseen: Mapping[Request, int]) -> dict[Request, list[Request]]:
        """Templates with their requests. Known requests help to find names, but only recent ones make a flood."""

        def is_alike(key: GroupForm) -> bool:
            return key.signature.endswith(status) and key.group == group

        counts = dict.fromkeys(unseen, 1)
        counts |= {recent.request: recent.messages for key, recent in self._recent.items() if is_alike(key)}
        known = filter(None, map(_request_of, filter(is_alike, self._known.last_ms)))
        rows = paths.by_names([*counts, *known])
        totals = {template: sum(counts.get(member, 0) for member in members) for template, members in rows.items()}
        totals = {template: total for template, total in totals.items() if total}
        flood = paths.flood_among(totals) | {row for row, total in totals.items() if paths.is_noise(row, total)}
        rows[Request(ANY, ANY_PATH, status)] = [member for template in flood for member in rows.pop(template)]
        return rows


def of_past(row: FormRow) -> FormRow:
    """A row of the past as a rule learns it: a scanner's path counts as its stand-in."""
    request = _request_of(row.key)
    return row._replace(key=_key(row.key.group, NOISE)) if request and paths.is_noise(request, row.messages) else row


def _request_of(key: GroupForm) -> Request | None:
    return None if key.form else Request.parse(key.signature)


def _key(group: _Group, request: Request) -> GroupForm:
    return GroupForm(group, "", request.kind)
