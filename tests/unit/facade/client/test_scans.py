"""Tests of facade.client.scans and tables: the splits of a scan, and the choice of nodes."""

import pytest

from common import ids
from common.protocol.messages import Page, Read
from facade.client.client import ScanLoad
from facade.client.scans import rest_of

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
