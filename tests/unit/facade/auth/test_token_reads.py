"""Tests of facade.auth.cluster_token_sync: when it reads the log, and what it concludes from failures and gaps."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common.client.token_cache_file import TOKENS
from common.errors import UnavailableError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import State
from common.security.tokens import Scope, Token, TokenEntry, Tokens, digest_of
from facade.auth.cluster_token_sync import MAX_AGE_S, OUTAGE_S, POLL_S, ClusterTokens
from tests.support.disks import unreadable
from tests.support.facade import InstantScheduler
from tests.support.waiting import ManualClock

APP = Token("app", (Scope.READ,), digest_of("app"))
ADDED, REVOKED = TokenEntry(APP, "1", "root"), TokenEntry(APP, "2", "root", is_revoked=True)
OTHER = TokenEntry(Token("other", (Scope.READ,), digest_of("other")), "3", "root")


class TokenLog:
    """The client of a log that sends one entry per page, and the tokens of a facade that reads it."""

    def __init__(self, folder):
        self.entries = []
        self.is_readable = True
        self.state = State.READY
        self.on_read = lambda: None
        self.clock = ManualClock()
        self.scheduler = InstantScheduler(self.advance)
        self.connection = self.posts = self
        self.folder = folder
        (folder / "tokens.toml").write_text("# no tokens")
        self.restart()

    def restart(self):
        self.tokens = Tokens(self.folder / "tokens.toml")
        self.cluster = ClusterTokens(self, self.tokens, self.folder / "copy", clock=self.clock)

    def advance(self, seconds):
        self.clock.now_s += seconds

    def poll(self, after_s=POLL_S):
        self.advance(after_s)
        self.cluster.poll()

    def ask(self, request, _expect):
        if not self.is_readable:
            raise UnavailableError("logging-service", "no answer")
        start = int(request.position[3:]) if request.position[3:].isdecimal() else 0
        page = [Message("", TOKENS.encode(entry)) for entry in self.entries[start : start + 1]]
        end = start + len(page)
        more = end < len(self.entries)
        self.on_read()
        return SimpleNamespace(entries=page, next=f"p1.{end:08}", more=more, is_isolated=False)

    def states(self, **_options):
        return [("node:5002", self.state)]

    def append_urgent(self, _topic, text):
        self.entries += [entry for entry, _ in TOKENS.decode([text])]


@pytest.fixture
def log(tmp_path, monkeypatch):
    monkeypatch.setattr("facade.auth.cluster_token_sync.ReadSince", SimpleNamespace)  # Positions here are only numbers.
    made = TokenLog(tmp_path)
    yield made
    made.scheduler.close()


def test_all_pages_are_read_and_nothing_is_stored_again(log):
    log.entries = [ADDED, OTHER, REVOKED]
    log.poll()
    assert (OTHER.token,) == log.tokens.current()
    assert [ADDED, OTHER, REVOKED] == log.entries


def test_only_the_second_failure_in_a_row_lets_requests_pass_and_warns(log):
    log.is_readable = False
    log.poll()
    assert [] == log.cluster.warnings()
    with pytest.raises(UnavailableError):
        log.cluster.require_current()
    log.cluster.require_current()
    assert log.cluster.warnings()


def test_a_successful_read_makes_requests_wait_for_revocations_again(log):
    log.entries = [ADDED]
    for log.is_readable in (False, False, True):
        log.poll()
    assert [] == log.cluster.warnings()
    log.entries.append(REVOKED)
    log.advance(MAX_AGE_S)
    log.cluster.require_current()
    assert log.tokens.find("app") is None


def test_no_request_passes_while_no_node_is_ready(log):
    """That also holds if ready nodes could not read the entries before."""
    log.is_readable = False
    for log.state in (State.READY, State.READY, State.STARTING, State.STARTING):
        log.poll()
    with pytest.raises(UnavailableError):
        log.cluster.require_current()


def test_the_age_of_a_slow_read_counts_from_its_start(log):
    log.entries = [ADDED]
    log.on_read = lambda: log.advance(MAX_AGE_S)
    log.poll()
    log.entries.append(REVOKED)
    log.cluster.require_current()
    assert log.tokens.find("app") is None


def test_a_slow_read_does_not_undo_a_later_one(log):
    def overtake():
        log.on_read = lambda: None
        log.entries.append(ADDED)
        log.poll()

    log.on_read = overtake
    log.poll()
    assert APP == log.tokens.find("app")


def test_a_refresh_sees_a_change_just_after_a_poll(log):
    log.poll()
    log.entries.append(ADDED)
    log.cluster.refresh()
    assert APP == log.tokens.find("app")


@pytest.mark.parametrize("gap", ["failed read", "long pause"])
def test_a_running_server_notices_a_restore_after_a_gap(log, gap):
    """It forgets the additions that the log has lost, and stores the revocations again."""
    log.entries = [OTHER, REVOKED]
    log.poll()
    log.entries = []
    log.is_readable = gap != "failed read"
    log.poll(POLL_S if gap == "failed read" else OUTAGE_S + 1)
    log.is_readable = True
    log.poll()
    assert log.tokens.find("other") is None
    assert [REVOKED] == log.entries


def test_a_server_with_a_damaged_copy_starts_and_uses_the_log(log):
    (log.folder / "copy").write_text('{"type":"token",')
    log.entries = [ADDED]
    log.restart()
    log.poll()
    assert APP == log.tokens.find("app")


def test_an_unreadable_copy_is_a_warning_and_keeps_its_revocations_until_it_can_be_read(log):
    log.entries = [ADDED, REVOKED]
    log.poll()
    log.entries = [ADDED, OTHER]  # as after a restore
    with unreadable(log.folder / "copy"):
        log.restart()
        log.poll()
        (warning,) = log.cluster.warnings()
    assert f"u+rwX {log.folder / 'copy'}" in warning

    log.poll()
    assert [] == log.cluster.warnings()
    assert REVOKED in log.entries
    assert log.tokens.find("app") is None


def test_while_reads_succeed_a_request_needs_none_and_a_poll_reads_only_what_is_new(log):
    log.entries = [ADDED, OTHER]
    log.poll()
    log.on_read = Mock()
    log.advance(MAX_AGE_S * 0.75)
    log.cluster.require_current()
    log.on_read.assert_not_called()
    for _ in range(2):
        log.poll()
    assert log.on_read.call_count == 2


def test_one_ready_node_makes_failed_reads_count(log):
    log.is_readable = False
    log.states = lambda **_options: [("a:1", State.STARTING), ("b:1", State.READY)]
    for _ in range(2):
        log.poll()
    assert log.cluster.warnings()
