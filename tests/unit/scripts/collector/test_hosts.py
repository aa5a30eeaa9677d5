"""Tests of how a collector follows the hosts of a cluster."""

from unittest.mock import Mock

import pytest

from common.security.certificate_authority import CERTIFICATE, ensure_authority
from scripts.client import RefusedError, UnavailableError
from scripts.client.connection import Connection
from scripts.collector.problem_reports import Reports
from scripts.collector.server_url_updates import ASK_S, KnownHosts
from tests.support.certificates import issue
from tests.unit.scripts.collector.fakes import MemoryState

A, B, C, D = (f"https://{name}.example:5443" for name in "abcd")
LOCAL = "http://127.0.0.1:5000"


class Collector:
    """One run of a collector, whose requests get the answers that a test gives."""

    def __init__(self, urls, ca_file, previous=None):
        self.now_s = 0.0
        self.state = previous.state.restarted() if previous else MemoryState()
        self.connection = Connection(urls, "token", ca_file=ca_file, retry_s=0)
        self.hosts = KnownHosts(self.connection, self.state, Reports(self.state), lambda: self.now_s)

    def urls_after(self, answer, *, seconds=ASK_S):
        self.now_s += seconds
        self.hosts.refresh_if_due(Mock(side_effect=[answer]))
        return self.connection.urls


def ca_in(folder):
    ensure_authority(folder)
    return folder / CERTIFICATE


@pytest.fixture
def ca(tmp_path):
    return ca_in(tmp_path)


def test_all_hosts_may_be_replaced_in_turn_across_restarts(ca):
    first = Collector([LOCAL, A, B], ca)
    assert [LOCAL, B, C] == first.urls_after({"urls": [B, C], "removed": [A]})
    second = Collector([LOCAL, A, B], ca, first)
    assert [LOCAL, C, D] == second.urls_after({"urls": [C, D], "removed": [A, B]})
    third = Collector([LOCAL, A, B], ca, second)
    assert [LOCAL, C, D] == third.connection.urls
    assert [LOCAL, C, D, A] == third.urls_after({"urls": [C, D, A], "removed": [B]})


def test_other_urls_or_another_ca_discard_the_saved_hosts(ca, tmp_path):
    first = Collector([A], ca)
    assert [A, B] == first.urls_after({"urls": [A, B]})
    assert [C] == Collector([C], ca, first).connection.urls
    assert [A] == Collector([A], ca_in(tmp_path / "other"), first).connection.urls
    assert [A] == Collector([A], None, first).connection.urls


def test_without_the_ca_of_a_cluster_nothing_is_learned(tmp_path):
    for ca_file in (None, issue(tmp_path / "own").certificate):
        assert [A] == Collector([A], ca_file).urls_after({"urls": [B], "removed": [A]})


@pytest.mark.parametrize(
    "answer",
    [
        {"urls": [A], "removed": []},  # from a host that has not heard of B yet
        {"urls": [], "removed": [A, B]},
        {"urls": ["http://c.example", 7]},
        {"urls": ["https://c.example:99999"], "removed": [A]},
        {"urls": C},
        UnavailableError("outage"),
    ],
)
def test_an_outdated_or_invalid_answer_changes_nothing(ca, answer):
    assert [A, B] == Collector([A, B], ca).urls_after(answer)


def test_after_a_refusal_the_next_server_is_asked_later_and_stays_in_use(ca):
    collector = Collector([A, B], ca)
    collector.urls_after(RefusedError(404, "not found"))
    assert [A, B] == collector.urls_after({"urls": [A, B, C]}, seconds=1)
    assert [A, B, C] == collector.urls_after({"urls": [A, B, C]})
    assert B == collector.connection.url
