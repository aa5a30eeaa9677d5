"""Tests of `/v1/marks`, and of the lists that respect marks."""

import itertools
from types import SimpleNamespace

import pytest

from common import ids
from common.error_tracking.marks.mark_storage import TOPIC
from common.error_tracking.marks.message_kind_hashes import hash_of, masked_kind, wildcards_of
from common.protocol.log_message import Message, canonical
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from facade.error_tracking.marks import mark_changes
from scripts.command_line.admin import tokens
from tests.support.stored_objects import texts_in

NAMES = ("ann", "bob", "eve", "joe", "kim")


@pytest.fixture
def log(system):
    """Stores errors that are dated some seconds from now."""
    numbers = itertools.count()

    def log(text, service="cron", *, at_s=-60, topic="", count=1):
        fields = canonical({"level": "error"} | ({"service": service} if service else {}))
        time_ns = (ids.now_ms() + 1_000 * at_s) * 1_000_000
        system.store([Message(ids.id_at(time_ns, next(numbers)), text, fields, topic=topic) for _ in range(count)])

    return log


@pytest.fixture
def clock(monkeypatch):
    """Stops the time of marks and of `log`. A test moves it by changing `now_ms`."""
    clock = SimpleNamespace(now_ms=ids.now_ms())
    monkeypatch.setattr(ids, "now_ms", lambda: clock.now_ms)
    return clock


def mark(http, kind, state="ignored", service="cron", duration=None, **request):
    body = {"kind": kind, "service": service, "state": state, "for": duration}
    return http.simulate_post("/v1/marks", json=body, **request)


def kinds(http, marks="open", headers=None, **params):
    params |= {"by": "kind", "with": "services", "marks": marks}
    return http.simulate_get("/v1/patterns", params=params, headers=headers).json


def counts(answer):
    return {row["kind"]: row["messages"] for row in answer["patterns"]}


@pytest.mark.parametrize(
    ("marked", "covered", "other"),
    [
        ("no MTA", "no mta", "no mda"),
        ("job <*> took <#> ms", "job mail took <#> ms", "job failed took <#> ms"),
        ("user <*> left", "user <#> left", "user ann left early"),
        ("no job <*>", "no job mail", "no job"),
        ("GET /jobs/<*> 500", "GET /jobs/failed 500", "GET /jobs 500"),
        ("GET /<*> 500", "GET /a 500", "disk full"),
        ("GET /products/<*> 500", "GET /products/a.html 500", "GET /products/a/b 500"),
        ("GET /i/<*>.png 500", "GET /i/*.png 500", "GET /i/*.pdf 500"),
        ("<*> /<*> 404", "HEAD /a/b/c 404", "HEAD /a 500"),
        ("GET /<*> 502", "GET /a/<*> 502", "POST /a 502"),
    ],
)
def test_a_hash_covers_the_kinds_that_fit_its_template(marked, covered, other):
    hashes = [hash_of(masked_kind(kind, wildcards_of(marked))) for kind in (marked, covered, other)]

    assert [True, True, False] == [found == hash_of(marked) for found in hashes]


@pytest.mark.parametrize("service", ["cron", None, pytest.param('a "b"' + "c" * 150, marks=pytest.mark.slow)])
def test_an_ignored_kind_is_hidden_only_for_its_service_and_only_on_request(system, http, get, log, service):
    log("no MTA installed", service, count=5)
    log("no MTA installed", "shop", at_s=-90, count=2)
    before = get("patterns", by="kind")

    (made,) = mark(http, "no mta installed", service=service).json["marks"]

    shown, hidden = kinds(http), kinds(http, "hidden")
    (row,) = shown["patterns"]
    assert 1 == shown["hidden"]
    assert 2 == row["messages"] == sum(row["trend"]) == len(get("messages", q=row["query"])["messages"])
    assert ["shop"] == row["services"] == [row["example"]["service"]]
    assert {"no mta installed": 5} == counts(hidden)
    assert [made] == hidden["patterns"][0]["marks"] == get("marks")["marks"]
    assert before == get("patterns", by="kind")
    (stored,) = texts_in(system.client, TOPIC)
    assert "installed" not in stored
    assert [204, 404] == [http.simulate_delete(f"/v1/marks/{made['id']}").status_code for _ in range(2)]
    assert {"no mta installed": 7} == counts(kinds(http))


def test_a_mark_holds_however_a_list_merges_its_kind(http, log):
    for name in NAMES[:4]:
        log(f"mailbox {name} is almost full")
    mark(http, *counts(kinds(http)))
    log("mailbox kim is almost full", at_s=5)

    answer = kinds(http, q="kim")
    assert {} == counts(answer)
    assert 1 == answer["hidden"]
    assert "hint" not in answer


def test_an_ignore_wins_over_a_later_resolution_that_also_fits_the_kind(http, log, clock):
    mark(http, "job <*> is stuck")
    clock.now_ms += 1_000
    mark(http, "job mail is stuck", "resolved")
    log("job mail is stuck", at_s=1)

    assert {} == counts(kinds(http))


def test_a_line_in_the_millisecond_of_a_resolution_does_not_bring_its_kind_back(http, log, clock):
    mark(http, "disk full", "resolved")
    log("disk full", at_s=0)
    assert {} == counts(kinds(http))

    clock.now_ms += 1
    log("disk full", at_s=0)
    assert {"disk full": 2} == counts(kinds(http))
    assert {} == counts(kinds(http, "hidden"))


def test_the_latest_of_two_resolutions_that_fit_a_kind_counts(http, log, clock):
    mark(http, "job mail is stuck", "resolved")
    log("job mail is stuck", at_s=1)
    clock.now_ms += 2_000
    mark(http, "job <*> is stuck", "resolved")

    assert {} == counts(kinds(http))


def test_a_kind_is_back_only_for_the_service_with_a_later_line(http, log):
    for service, at_s in (("cron", -60), ("shop", 1), (None, 1)):
        log("disk full", service, at_s=at_s)
        mark(http, "disk full", "resolved", service)

    (row,) = kinds(http)["patterns"]

    assert 2 == row["messages"]
    assert ["shop"] == row["services"]


def test_the_query_of_a_row_keeps_a_service_that_is_ignored_in_only_one_topic(system, log):
    http = system.http(topics=("audit",))
    log("no MTA", count=2)
    log("no MTA", topic="audit")
    mark(http, "no mta", params={"topic": "audit"})

    (row,) = kinds(http)["patterns"]

    assert 2 == row["messages"]
    assert "@service" not in row["query"]


def test_a_list_with_marks_may_be_empty_or_have_stages(http, log):
    assert {} == counts(kinds(http))
    log("no MTA 1")
    log("no MTA 1", "shop", count=2)
    mark(http, *counts(kinds(http)))

    assert [2] == list(counts(kinds(http, q='| extract "MTA <n>" | where n=1')).values())
    assert 404 == http.simulate_delete(f"/v1/marks/{'0' * 16}").status_code


def test_only_a_resolved_kind_is_listed_as_back(http, log):
    log("disk full")
    log("no MTA", at_s=1)
    mark(http, "no mta")

    assert [False] == [row["back"] for row in kinds(http)["patterns"]]
    assert [False] == [row["back"] for row in kinds(http, "hidden")["patterns"]]


def test_a_mark_replaces_only_that_of_its_kind_and_service_and_the_newest_is_listed_first(http, get, clock):
    decisions = [
        ("a", "ignored", "cron"),
        ("b", "ignored", "cron"),
        ("a", "ignored", "shop"),
        ("a", "resolved", "cron"),
    ]
    made = []
    for decision in decisions:
        clock.now_ms += 1
        made += mark(http, *decision).json["marks"]

    assert [made[index] | {"matches_nothing": True} for index in (3, 2, 1)] == get("marks", check="true")["marks"]
    assert [made[index] for index in (3, 2, 1)] == get("marks")["marks"]
    assert 400 == http.simulate_get("/v1/marks", params={"check": "yes"}).status_code


def test_a_decision_replaces_an_earlier_one_even_if_the_clock_went_back(http, get, clock, monkeypatch):
    ahead_ms = clock.now_ms + 60_000
    with monkeypatch.context() as patches:
        patches.setattr(ids, "new_id", lambda: ids.first_id(ahead_ms))
        mark(http, "a")

    (made,) = mark(http, "a", "resolved").json["marks"]
    assert [made] == get("marks")["marks"]
    http.simulate_delete(f"/v1/marks/{made['id']}")
    assert [] == get("marks")["marks"]


def test_expired_and_removed_marks_leave_room_for_new_ones(http, clock, monkeypatch):
    monkeypatch.setattr(mark_changes, "MOST_MARKS", 1)
    mark(http, "expires", duration="1s")
    clock.now_ms += 1_000

    (made,) = mark(http, "is removed").json["marks"]
    http.simulate_delete(f"/v1/marks/{made['id']}")

    assert 200 == mark(http, "stays").status_code


def test_an_ignore_lasts_exactly_its_duration_of_up_to_ten_years(http, clock):
    (made,) = mark(http, "a", duration="3650d").json["marks"]

    assert ids.text_of_ms(clock.now_ms + 3_650 * 86_400_000) == made["until"]
    assert 400 == mark(http, "a", duration="3651d").status_code


def test_a_misspelled_topic_parameter_does_not_apply_to_all_topics(http):
    (made,) = mark(http, "a").json["marks"]
    params = {"topics": "audit"}

    assert 400 == mark(http, "a", params=params).status_code
    assert 400 == http.simulate_get("/v1/marks", params=params).status_code
    assert 400 == http.simulate_delete(f"/v1/marks/{made['id']}", params=params).status_code


@pytest.mark.parametrize(("ignored", "other"), [("cron", "cron2"), ("c" * 100 + "-1", "shop")], ids=["short", "long"])
def test_a_count_leaves_out_exactly_the_service_that_ignores_its_kind(http, log, ignored, other):
    log("no MTA", ignored, count=3)
    log("no MTA", other, count=2)
    mark(http, "no mta", service=ignored)

    assert {"no mta": 2} == counts(kinds(http))


def test_an_ignore_ends_after_its_time(http, get, log, monkeypatch):
    log("no MTA")
    mark(http, "no mta", duration="2s")
    until_ms = ids.now_ms() + 2_000
    monkeypatch.setattr(ids, "now_ms", lambda: until_ms - 60_000)
    assert {} == counts(kinds(http))

    monkeypatch.setattr(ids, "now_ms", lambda: until_ms)
    assert {"no mta": 1} == counts(kinds(http))
    assert [] == get("marks")["marks"]


def test_a_resolved_kind_is_back_only_with_a_later_line_and_then_first(http, log):
    log("disk full", at_s=-600)
    log("timed out", count=9)
    mark(http, "disk full", "resolved")
    log("disk full", at_s=-30)  # It arrives late.
    assert {"timed out": 9} == counts(kinds(http))

    log("disk full", at_s=1)
    for params in ({}, {"sort": "new"}, {"to": "20s"}):
        (first,) = kinds(http, top=1, **params)["patterns"]
        assert "disk full" == first["kind"]
        assert first["back"]


def test_marks_need_edit_and_stay_within_the_topics_of_a_token(system, log, tmp_path):
    rights = {"root": (Scope.EDIT, None), "auditor": (Scope.EDIT, ("audit",)), "reader": (Scope.READ, None)}
    file = tmp_path / "tokens.toml"
    tokens.write(file, [Token(name, (scope,), digest_of(name), topics) for name, (scope, topics) in rights.items()])
    http = system.http(access=Access(Tokens(file)), topics=("audit",))
    root, auditor, reader = ({"Authorization": f"Bearer {name}"} for name in rights)
    log("no MTA", count=2)
    log("no MTA", topic="audit")

    (own,) = mark(http, "no mta", headers=auditor).json["marks"]
    (foreign,) = mark(http, "other", headers=root, params={"topic": "default"}).json["marks"]

    assert own.items() >= {"topic": "audit", "author": "token auditor"}.items()
    assert {"no mta": 2} == counts(kinds(http, headers=reader))
    assert {} == counts(kinds(http, headers=auditor))
    assert [own] == http.simulate_get("/v1/marks", headers=auditor).json["marks"]
    assert 400 == mark(http, "x", headers=auditor, params={"topic": "default"}).status_code
    assert 403 == mark(http, "x", headers=reader).status_code
    path = f"/v1/marks/{foreign['id']}"
    assert [403, 404, 204] == [http.simulate_delete(path, headers=who).status_code for who in (reader, auditor, root)]


def test_invalid_requests_are_refused_with_an_example(http, monkeypatch):
    monkeypatch.setattr(mark_changes, "MOST_MARKS", 1)
    assert [200, 200] == [mark(http, "a", state).status_code for state in ("ignored", "resolved")]

    for response, named in (
        (mark(http, "b"), "at most 1 marks"),
        (mark(http, "a", "muted"), "ignored"),
        (mark(http, "a", duration="soon"), "7d"),
        (mark(http, "a", duration=0), "7d"),
        (mark(http, "a", "resolved", duration="1d"), "needs the state ignored"),
        (http.simulate_get("/v1/patterns?marks=open"), "by=kind&marks=open"),
    ):
        assert 400 == response.status_code
        assert named in response.text


@pytest.mark.parametrize("marks", ["open", "hidden"])
def test_a_trend_has_all_its_messages_if_the_other_kinds_span_a_longer_time(http, log, marks):
    log("no MTA", at_s=-20 * 86_400)
    log("disk full", count=3)
    mark(http, "no mta")

    (row,) = kinds(http, marks)["patterns"]

    assert row["messages"] == sum(row["trend"])
