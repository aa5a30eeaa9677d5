"""The receipts of a collector stay few, and a gap never lacks a lost line."""

import pytest

from scripts.collector import receipts
from tests.unit.scripts.collector.fakes import MemoryState

HOUR_S, DAY_S = 3_600, 86_400


class Sender:
    """Stores byte N of a file as the record N + 1 of one origin."""

    def __init__(self):
        self.now_s, self.sent = 0.0, 0
        self.state = MemoryState()
        self.receipts = receipts.Receipts(self.state, lambda: self.now_s)

    def send(self, seconds, each_s):
        for _ in range(seconds // each_s):
            self.now_s += each_s
            self.receipts.add({"7": self.sent + 1}, {"file a": [[self.sent, "", "query"], [self.sent + 1]]})
            self.sent += 1

    def gap_if_log_holds(self, records):
        self.receipts.compare({"7": records})
        return [(gap.ranges["file a"][0][0], gap.ranges["file a"][1][0]) for gap in self.receipts.gaps()]


@pytest.mark.parametrize("age_s", [HOUR_S, DAY_S, 9 * DAY_S])
def test_a_gap_begins_at_most_a_small_share_of_its_age_too_early(age_s):
    sender = Sender()
    sender.send(10 * DAY_S, each_s=HOUR_S)
    assert len(sender.state.values) < 50

    held = sender.sent - age_s // HOUR_S
    [(start, end)] = sender.gap_if_log_holds(held)
    assert 0 <= held - start <= age_s / HOUR_S / 8
    assert sender.sent == end


def test_the_gap_after_a_known_backup_is_exact_however_old_that_is():
    sender = Sender()
    sender.send(300, each_s=1)
    held = sender.sent
    sender.send(40, each_s=1)
    sender.receipts.note_backup(age_s=41)
    sender.send(30 * DAY_S, each_s=DAY_S)
    assert [(held, sender.sent)] == sender.gap_if_log_holds(held)


def test_a_busy_collector_joins_its_spans_early_but_keeps_the_latest_apart(monkeypatch):
    monkeypatch.setattr(receipts, "GROUP_RANGES", 10)
    sender = Sender()
    sender.send(100, each_s=1)
    sender.receipts.finish()
    assert len(sender.state.values) < 30
    assert [(93, 100)] == sender.gap_if_log_holds(93)
    assert [(40, 93), (93, 100)] == sender.gap_if_log_holds(45)


def test_a_gap_ends_when_another_host_brings_its_lines_back():
    sender = Sender()
    sender.send(10, each_s=1)
    assert [(4, 10)] == sender.gap_if_log_holds(4)
    assert [] == sender.gap_if_log_holds(10)


def test_a_collector_that_has_sent_lines_without_receipts_says_that_a_gap_may_begin_earlier():
    sender = Sender()
    sender.receipts.add(None, {})
    sender.send(10, each_s=1)
    sender.gap_if_log_holds(0)
    assert sender.receipts.may_begin_earlier(*sender.receipts.gaps())
