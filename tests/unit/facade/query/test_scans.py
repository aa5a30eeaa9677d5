"""Tests of facade.query.client.parallel_scans and tables: the splits of a scan, and the choice of nodes."""

import math

import pytest
from msgspec.structs import replace

from common import ids
from common.errors import UnavailableError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Page, Read
from common.query.protocol.tables import Tabulate, Tabulated
from common.telemetry.metrics import Timing
from facade.client.client import ScanLoad
from facade.query import search_params
from facade.query.client import parallel_scans
from facade.query.client.parallel_scans import DividedScan, Merger, rest_of
from facade.query.client.table_queries import fetch_table

IDS = [ids.first_id(time_ms) for time_ms in range(1, 10)]


def is_covered(request, message_id):
    return request.after < message_id and (not request.before or message_id < request.before)


@pytest.mark.parametrize("newest_first", [False, True])
@pytest.mark.parametrize("is_bounded", [False, True])
def test_the_splits_cover_the_rest_once_and_in_the_order_of_the_scan(newest_first, is_bounded):
    after, before = (IDS[0], IDS[-1]) if is_bounded else ("", "")
    request = Read(after=after, before=before, limit=1, newest_first=newest_first, brief=True)
    scanned = [one for one in sorted(IDS, reverse=newest_first) if is_covered(request, one)]
    cuts = (scanned[5], scanned[3], scanned[3], scanned[0])  # unsorted, repeated, and one that was passed
    splits = rest_of(request, Page(entries=(), next=scanned[1], node="n", cuts=cuts))
    by_split = [[one for one in scanned if is_covered(split, one)] for split in splits]
    assert [scanned[2:4], scanned[4:6], scanned[6:]] == by_split
    assert not any(split.brief for split in splits)


def test_a_complete_reply_leaves_no_split():
    assert [] == rest_of(Read(after="", limit=1), Page(entries=(), next=None, node="n", cuts=(IDS[1],)))


def test_nodes_keep_their_order_for_the_caches_and_new_ones_come_last():
    load = ScanLoad()
    load.idle(["a", "b", "c"])
    assert ["a", "c", "d"] == load.idle(["d", "c", "a"])


def test_a_busy_node_is_not_idle_and_one_that_has_failed_is_asked_last():
    load = ScanLoad()
    load.running["b"] += 1
    assert ["a", "c"] == load.idle(["a", "b", "c"])
    load.prefer_last("a")
    assert ["c", "a"] == load.idle(["a", "b", "c"])


def test_a_limited_client_cannot_widen_its_topics(system):
    limited = system.client.within(("web", "db"))
    assert ("web",) == limited.within(("web", "audit")).topics
    assert {"web", "db"} == set(limited.within(None).topics)
    assert system.client.topics is None


class SlowNodes:
    """A facade's client in virtual time. A reply has the next of IDS, takes a second, and suggests all others as cuts.

    Attributes:
        asked: the node of each request so far.
        changes: by id, further attributes of the reply that has it, or the error in its place.
    """

    def __init__(self, scheduler):
        self.scheduler = scheduler
        self.scan_load = ScanLoad()
        self.asked = []
        self.changes = {}

    def listed_nodes(self):
        return ["a", "b", "c"]

    def scan(self, request, _expect, _timing, first):
        self.asked.append(first)
        self.scheduler.sleep(1.0)
        found, *rest = [one for one in sorted(IDS, reverse=request.newest_first) if is_covered(request, one)]
        changes = self.changes.get(found, {})
        if isinstance(changes, Exception):
            raise changes
        page = Page(
            entries=(Message(found, "text"),),
            next=found if rest else None,
            cuts=tuple(rest[:-1]) if request.scanners else (),
            node=first,
            is_readable=True,
            omits_nothing=True,
        )
        return replace(page, **changes)

    def divided(self, *, newest_first=False, **options):
        search = search_params.search({"q": '| extract "<word>"'})
        return DividedScan(self, Read(after="", limit=9, search=search, newest_first=newest_first), Page, **options)


class Collector(Merger):
    """Keeps the ids of the merged replies."""

    def __init__(self):
        self.ids = []

    def add(self, reply):
        self.ids += [entry.id for entry in reply.entries]


@pytest.fixture
def nodes(virtual_scheduler):
    return SlowNodes(virtual_scheduler)


@pytest.mark.parametrize("newest_first", [False, True])
def test_all_nodes_work_at_once_and_each_reply_continues_the_whole_scan(nodes, newest_first):
    pages = list(nodes.divided(newest_first=newest_first))

    expected = sorted(IDS, reverse=newest_first)
    assert [page.entries[0].id for page in pages] == expected
    assert [page.next for page in pages] == [*expected[:-1], None]
    assert nodes.scheduler.loop.time() == pytest.approx(4.0)


def test_a_scan_is_confirmed_only_if_it_is_complete_and_each_reply_has_confirmed_it(nodes):
    confirmed = nodes.divided()
    next(confirmed)
    assert not confirmed.omits_nothing
    list(confirmed)
    assert confirmed.omits_nothing
    assert confirmed.is_readable

    nodes.changes[IDS[3]] = {"is_readable": None, "omits_nothing": None}
    unconfirmed = nodes.divided()
    list(unconfirmed)
    assert not unconfirmed.omits_nothing
    assert not unconfirmed.is_readable


@pytest.mark.parametrize(("newest_first", "up_to_the_third"), [(False, 3), (True, 7)])
def test_unmatched_messages_are_counted_up_to_the_cursor_of_a_response(nodes, newest_first, up_to_the_third):
    nodes.changes = {message_id: {"unmatched": ((None, 1),)} for message_id in IDS}
    scan = nodes.divided(newest_first=newest_first)
    list(scan)

    assert scan.unmatched() == len(IDS)
    assert scan.unmatched(IDS[2]) == up_to_the_third


def test_a_split_that_fails_ends_the_scan_after_all_earlier_replies(nodes):
    nodes.changes[IDS[2]] = UnavailableError("logging-service", "no node answers")
    merger = Collector()

    with pytest.raises(UnavailableError):
        nodes.divided().merge(merger, math.inf, bool)

    assert merger.ids == IDS[:2]


@pytest.mark.parametrize(("most_ahead", "held"), [(24, 3 * parallel_scans.AHEAD_PER_NODE), (3, 3)])
def test_a_reader_that_stalls_holds_few_replies_and_releases_them_when_it_leaves(nodes, monkeypatch, most_ahead, held):
    monkeypatch.setattr(parallel_scans, "MOST_AHEAD", most_ahead)
    with nodes.divided() as scan:
        next(scan)
        next(scan)
        nodes.scheduler.sleep(10.0)
        assert nodes.scan_load.ahead == held

    assert nodes.scan_load.ahead == 0


def test_an_abandoned_scan_starts_no_further_split_and_frees_its_nodes(nodes):
    with nodes.divided() as scan:
        for _ in range(3):
            next(scan)
    nodes.scheduler.sleep(0.1)
    asked = len(nodes.asked)
    nodes.scheduler.sleep(10.0)

    assert len(nodes.asked) == asked
    assert nodes.scan_load.ahead == 0
    assert nodes.scan_load.idle(["a", "b", "c"]) == ["a", "b", "c"]


def test_no_split_runs_ahead_for_results_that_are_not_wanted(nodes):
    with nodes.divided(wanted=2) as scan:
        next(scan)
        next(scan)

    assert nodes.asked == ["a", "a"]


def test_a_scan_leaves_the_nodes_of_other_scans_alone(nodes):
    nodes.scan_load.running["a"] += 1
    list(nodes.divided())

    assert set(nodes.asked) == {"b", "c"}


def test_a_scan_continues_at_the_node_that_has_taken_it_over(nodes):
    nodes.changes[IDS[0]] = {"node": "c", "cuts": ()}
    with nodes.divided() as scan:
        next(scan)
        next(scan)

    assert nodes.asked == ["a", "c"]
    assert nodes.scan_load.preferred[-1] == "a"


@pytest.mark.parametrize(
    ("limit_s", "has_left", "drains", "merged"), [(1.5, False, False, 2), (1.5, False, True, 6), (99, True, True, 1)]
)
def test_a_merge_that_ends_early_returns_the_cursor_after_its_last_reply(nodes, limit_s, has_left, drains, merged):
    """If it drains, it still takes the splits that had started by its time limit."""
    merger = Collector()

    cursor = nodes.divided().merge(merger, limit_s, lambda: has_left, nodes.scheduler.loop.time, drains=drains)

    assert merger.ids == IDS[:merged]
    assert cursor == IDS[merged - 1]


class TableNodes:
    """A facade's client whose first node has failed. Another one has a table of three pages."""

    def __init__(self):
        self.scan_load = ScanLoad()
        self.asked = []
        self.reserved = []

    def listed_nodes(self):
        return ["failed", "other"]

    def ask(self, _service, request, _expect, first, **_):
        self.asked.append(first)
        return Tabulated(rows=b"[[%d]]" % request.page, run=1, pages=3, node="other")

    def fetch(self, must_end=bool):
        return fetch_table(self, Tabulate(after="", plan="{}"), Timing(), must_end, self.reserved.append)


def test_the_pages_of_a_table_come_from_the_node_that_has_computed_it():
    nodes = TableNodes()

    assert list(nodes.fetch().rows()) == [[0], [1], [2]]
    assert nodes.asked == ["failed", "other", "other"]
    assert nodes.reserved == [3 * len(b"[[0]]")]
    assert nodes.scan_load.idle(nodes.listed_nodes()) == ["other", "failed"]


def test_a_table_whose_client_has_left_is_not_fetched_further_and_frees_its_node():
    nodes = TableNodes()

    with pytest.raises(UnavailableError):
        nodes.fetch(must_end=lambda: True)

    assert len(nodes.asked) == 1
    assert not nodes.scan_load.running.total()


def requests_of(nodes):
    """The requests that the nodes get from now on."""
    requests = []
    scan = nodes.scan
    nodes.scan = lambda request, *rest, **options: requests.append(request) or scan(request, *rest, **options)
    return requests


@pytest.mark.parametrize(
    ("probes", "busy", "scanners", "is_brief"), [(True, "", 3, True), (False, "", 3, False), (True, "bc", 0, False)]
)
def test_a_scan_begins_with_a_probe_only_if_another_node_could_help(nodes, probes, busy, scanners, is_brief):
    requests = requests_of(nodes)
    nodes.scan_load.running.update(busy)
    scan = nodes.divided(probes=probes)

    next(scan)

    assert requests[0].scanners == scanners
    assert requests[0].brief == scan.has_probed == is_brief


def test_a_read_without_a_search_is_not_divided_and_asks_only_for_what_is_still_wanted(nodes):
    requests = requests_of(nodes)
    scan = DividedScan(nodes, Read(after="", limit=2), Page, wanted=3)

    for _ in range(4):
        next(scan)

    assert [request.limit for request in requests] == [2, 2, 1, 1]
    assert not any(request.scanners for request in requests)
    assert not any(nodes.scan_load.running.values())


def test_only_a_continuation_and_the_last_few_splits_ask_for_further_cuts(nodes):
    requests = requests_of(nodes)

    list(nodes.divided())

    assert [bool(request.scanners) for request in requests] == [True, True, *[False] * 4, *[True] * 3]


@pytest.mark.parametrize(("rounds", "is_brief"), [(2, True), (3, False)])
def test_the_last_split_is_probed_if_a_node_has_made_all_the_cuts_that_it_may(nodes, monkeypatch, rounds, is_brief):
    monkeypatch.setattr(parallel_scans, "CUT_ROUNDS", rounds)
    requests = requests_of(nodes)

    list(nodes.divided())

    assert requests[-1].brief == is_brief


def test_a_scan_with_too_many_splits_asks_for_no_further_cuts(nodes, monkeypatch):
    monkeypatch.setattr(parallel_scans, "MOST_SPLITS", len(IDS) - 1)
    requests = requests_of(nodes)

    list(nodes.divided())

    assert requests[1].scanners == 0


def test_a_request_counts_its_wait_for_splits_that_ran_ahead(nodes):
    timing = Timing(nodes.scheduler.time)

    with nodes.divided(timing=timing) as scan:
        for _ in range(5):
            next(scan)

    assert timing.spent_s["node"] == pytest.approx(1.0)


def test_a_node_that_has_answered_a_table_stays_the_preferred_one():
    nodes = TableNodes()
    nodes.listed_nodes = lambda: ["other", "spare"]

    nodes.fetch()

    assert nodes.scan_load.preferred == ["other", "spare"]
