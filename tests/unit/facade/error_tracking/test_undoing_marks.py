"""Batches of marks, their undo, and `If-Match`, for two colleagues at different hosts."""

from functools import partial

import pytest

from common import ids
from common.error_tracking.marks.mark_storage import LIMITED_MARKS
from common.protocol.log_message import Message, canonical
from common.security.tokens import Scope, Token, Tokens, digest_of
from common.telemetry.metrics import Timing
from facade.auth.access import Access
from facade.client import replicated_objects
from facade.error_tracking.marks import mark_changes
from scripts.command_line.admin import tokens
from tests.support.facade import NODES


class Colleague:
    """Sends requests about marks with the token `name`."""

    def __init__(self, http, name):
        self.http = http
        self.name = name

    def request(self, method, path="", body=None, if_match=None):
        headers = {"Authorization": f"Bearer {self.name}"}
        if if_match:
            headers["If-Match"] = ", ".join(f'"{tag}"' for tag in if_match)
        return self.http.simulate_request(method, f"/v1/marks{path}", json=body, headers=headers)

    def mark(self, kind="disk full", state="resolved", **members):
        return self.request("POST", body=decision(kind, state, **members)).json

    def undo(self, changes):
        return self.request("POST", "/undo", {"changes": changes}).json

    def marks(self):
        """The listed marks, in the form that a change responds with."""
        return self.request("GET").json["marks"]


def decision(kind="disk full", state="resolved", **members):
    return {"kind": kind, "service": "shop", "state": state, **members}


@pytest.fixture
def colleague(system, tmp_path):
    scopes = (Scope.READ, Scope.EDIT)
    known = [Token(name, scopes, digest_of(name)) for name in ("ada", "bob")]
    known += [
        Token("auditor", scopes, digest_of("auditor"), ("audit",)),
        Token("guest", scopes[:1], digest_of("guest")),
    ]
    tokens.write(tmp_path / "tokens.toml", known)
    return lambda name: Colleague(system.http(access=Access(Tokens(tmp_path / "tokens.toml"))), name)


@pytest.fixture
def ada(colleague):
    return colleague("ada")


@pytest.fixture
def bob(colleague):
    return colleague("bob")


def test_undo_restores_an_error_that_was_back_with_the_author_and_time_of_its_mark(system, ada, bob, monkeypatch):
    def rows():
        params = {"by": "kind", "with": "services", "marks": "open"}
        return ada.http.simulate_get("/v1/patterns", params=params, headers={"Authorization": "Bearer ada"}).json

    first = bob.mark()["marks"]
    later_ms = ids.now_ms() + 2
    fields = canonical({"level": "error", "service": "shop"})
    system.store([Message(ids.id_at(later_ms * 1_000_000, 1), "disk full", fields)])
    monkeypatch.setattr(ids, "now_ms", lambda: later_ms + 1)
    changes = ada.mark()["undo"]
    assert [] == rows()["patterns"]

    # The second request is a retry after a lost response.
    assert [{"marks": first, "failed": []}] * 2 == [ada.undo(changes) for _ in range(2)]

    assert "token bob" == first[0]["author"]
    assert [(True, first)] == [(row["back"], row["marks"]) for row in rows()["patterns"]]


RESOLVED = {"state": "resolved"}
FOR_A_DAY = {"state": "ignored", "for": "1d"}
WITH_EXCEPTION = {"state": "ignored", "except": ["disk empty"]}
UNTIL_SURGE = {"state": "ignored", "until_surge": True}  # This one is stored in another topic.


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (None, RESOLVED),
        (None, UNTIL_SURGE),
        (RESOLVED, FOR_A_DAY),
        (FOR_A_DAY, WITH_EXCEPTION),
        (WITH_EXCEPTION, WITH_EXCEPTION),
        (WITH_EXCEPTION, UNTIL_SURGE),
        (UNTIL_SURGE, UNTIL_SURGE),
        (UNTIL_SURGE, RESOLVED),
    ],
)
def test_any_decision_and_its_removal_are_undone_also_after_a_compaction(ada, bob, first, second, monkeypatch):
    monkeypatch.setattr(replicated_objects, "is_mostly_outdated", lambda *_: True)
    before = bob.mark(**first)["marks"] if first else []
    assert [] == ada.undo(ada.mark(**second)["undo"])["failed"]
    assert before == bob.marks()

    made = ada.mark(**second)["marks"]
    change = bob.request("DELETE", f"/{made[0]['id']}").headers["X-Undo"]
    assert [] == ada.marks()
    assert made == bob.undo([change])["marks"] == ada.marks()


def test_a_limited_mark_is_undone_without_touching_the_mark_on_the_whole_row(ada, bob):
    bob.mark()
    bob.mark(state="ignored", only={"route": "/cart"})
    before = bob.marks()
    batch = ada.request("POST", "/batch", {"decisions": [decision(only={"route": "/cart"})]}).json
    assert before != bob.marks()

    ada.undo(batch["undo"])

    assert before == bob.marks()


def test_undo_keeps_a_newer_mark_and_a_newer_removal_and_undoes_the_rest(ada, bob):
    bob.mark("b", "ignored")
    batch = ada.request("POST", "/batch", {"decisions": [decision(kind) for kind in "abc"]}).json
    newer = bob.mark("a")["marks"]
    bob.request("DELETE", f"/{batch['results'][1]['marks'][0]['id']}")

    failed = ada.undo(batch["undo"])["failed"]

    assert [(0, 412), (1, 412)] == [(failure["index"], failure["status"]) for failure in failed]
    assert "token bob resolved it" in failed[0]["message"]
    assert newer == ada.marks()


def test_a_mark_that_is_made_at_another_host_during_an_undo_wins(system, ada, bob, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(ids, "new_id", lambda: ids.id_at((ids.now_ms() - 1_000) * 1_000_000, 1))
        (change,) = ada.mark()["undo"]
    other_host = mark_changes.MarkChanges(system.client, Timing())
    newer = bob.mark(state="ignored")["marks"]

    other_host.undo(change)

    assert newer == ada.marks()


def test_undo_needs_the_scope_and_the_topic_of_the_mark(colleague, ada):
    made = ada.mark()

    assert 403 == colleague("guest").undo(made["undo"])["status"]
    assert [404] == [failure["status"] for failure in colleague("auditor").undo(made["undo"])["failed"]]
    assert made["marks"] == ada.marks()


def test_a_batch_stores_what_it_can_and_names_the_rest(ada, monkeypatch):
    monkeypatch.setattr(mark_changes, "MOST_MARKS", 2)
    decisions = [
        decision("a"),
        decision("b", next_release=True),
        decision("c"),
        decision("a", "ignored"),
        decision("d"),
    ]

    batch = ada.request("POST", "/batch", {"decisions": decisions}).json

    assert [0, 2, 3] == [result["index"] for result in batch["results"]]
    assert [1, 4] == [failure["index"] for failure in batch["failed"]]
    assert "release" in batch["failed"][0]["message"]
    assert ["ignored", "resolved"] == sorted(mark["state"] for mark in ada.marks())
    assert [] == ada.undo(batch["undo"])["failed"]
    assert [] == ada.marks()


def test_a_batch_that_meets_an_outage_says_what_it_has_stored(system, ada, monkeypatch):
    write = replicated_objects.write_together

    def write_and_fail(*arguments, **options):
        write(*arguments, **options)
        for node in NODES:
            system.transport.kill(node)

    monkeypatch.setattr(replicated_objects, "write_together", write_and_fail)
    batch = ada.request("POST", "/batch", {"decisions": [decision(kind) for kind in "abc"]}).json

    assert 1 == len(batch["undo"])
    assert [(1, 503), (2, 503)] == [(failure["index"], failure["status"]) for failure in batch["failed"]]


def test_marks_that_are_too_large_to_keep_both_are_stored_without_an_undo(ada, monkeypatch):
    ada.mark()
    monkeypatch.setattr(mark_changes, "MESSAGE_BYTES", 100)

    made = ada.mark(state="ignored")

    assert [] == made["undo"]
    assert "cannot be undone" in made["note"]
    assert made["marks"] == ada.marks()


def test_if_match_keeps_a_mark_that_the_sender_has_not_seen(ada, bob):
    (seen,) = ada.request("POST", body=decision(), if_match=["none"]).json["marks"]
    (newer,) = bob.mark(state="ignored")["marks"]
    stale = ["none", seen["etag"]]

    for refused in (ada.request("POST", "", decision(), stale), ada.request("DELETE", f"/{seen['id']}", None, stale)):
        assert 412 == refused.status_code
        assert "token bob ignored it" in refused.json["message"]
    batch = ada.request("POST", "/batch", {"decisions": [decision("other"), decision()]}, stale).json
    assert [(1, 412)] == [(failure["index"], failure["status"]) for failure in batch["failed"]]
    assert newer in ada.marks()
    assert 200 == ada.request("POST", "", decision(), [newer["etag"]]).status_code


def test_of_two_simultaneous_requests_with_the_same_if_match_one_succeeds(system, ada):
    post = partial(ada.request, "POST", "", decision(), ["none"])

    assert [200, 412] == sorted(response.status_code for response in system.scheduler.all([post, post]))


def test_an_ignore_can_be_undone_after_a_surge_has_ended_it(ada, system):
    earlier = ada.mark()
    made = ada.mark(state="ignored", until_surge=True)
    (entry,) = replicated_objects.read(system.client, LIMITED_MARKS, Timing()).values()
    replicated_objects.write(system.client, LIMITED_MARKS, entry.ended_by_surge(ids.now_ms()), Timing())
    assert ada.marks()[0]["surged"]

    assert ada.undo(made["undo"])["failed"] == []
    assert ada.marks() == earlier["marks"]
