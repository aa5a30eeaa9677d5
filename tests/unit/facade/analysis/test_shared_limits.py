"""At the limits of Errors, Changes and the list of fields, the largest service gives way to the others."""

import itertools
import math

import pytest

from common.analysis.changes import log_queries, release_detection
from common.analysis.largest_services import largest
from facade.query import message_patterns
from nodes.query.reducers import message_patterns as pattern_reducer
from tests.support.changes import MINUTE, lines, moment, ndjson

WORDS = ["".join(letters) for letters in itertools.product("klmnprstvw", "aiou", "xzgjq", "hlmnr")]
BEFORE, END = -40 * MINUTE, 10 * MINUTE
RANGE = {"from": moment(0), "to": moment(END)}
ERRORS = {"by": "kind", "sort": "new", "with": "services", **RANGE}
LEDGER = "the ledger cannot be written"


@pytest.fixture
def store(system, http):
    for node in system.nodes.values():
        node.journal.scan_s = math.inf

    def store(*groups):
        body = ndjson(itertools.chain(*groups))
        assert http.simulate_post("/v1/ingest", body=body, content_type="application/x-ndjson").status_code == 200

    return store


@pytest.fixture
def get(http):
    def get(path, **params):
        response = http.simulate_get(f"/v1/{path}", params=params)
        assert response.status_code == 200, response.text
        return response.json

    return get


@pytest.fixture
def few_forms(monkeypatch):
    """A reply has at most 10 forms, and a scan is full with 20."""
    monkeypatch.setattr(pattern_reducer, "REPLY_FORMS", 10)
    monkeypatch.setattr(message_patterns, "MOST_FORMS", 20)


def noise(service, kinds, start=100, repeats=1, words=WORDS):
    """Errors that are all different, one kind each second."""
    return [
        line
        for second, word in enumerate(words[:kinds], start)
        for line in lines(service, f"{word} failed", [second] * repeats, level="error")
    ]


def services_of(answer):
    return [service for row in answer["patterns"] for service in row["services"]]


def test_services_of_a_similar_size_give_way_together():
    assert largest({"small": 4, None: 5, "large": 10}) == ["large", None]


# Errors


@pytest.mark.parametrize("marks", [{}, {"marks": "open"}])
@pytest.mark.parametrize("noisy", ["page", None])
def test_a_full_list_of_errors_drops_rows_of_the_largest_service(store, get, marks, noisy):
    store(lines("billing", LEDGER, [1], level="error"), noise(noisy, 60))

    answer = get("patterns", top=5, **ERRORS, **marks)

    newest = [f"{word} failed" for word in WORDS[59:55:-1]]
    assert [row["pattern"] for row in answer["patterns"]] == [*newest, LEDGER]
    assert answer["more_patterns"]


def test_a_cut_list_of_the_newest_kinds_keeps_the_most_frequent(store, get):
    store(lines("page", LEDGER, [1, 2], level="error"), noise("page", 20))

    assert get("patterns", top=10, **ERRORS)["patterns"][-1]["pattern"] == LEDGER


def test_services_also_take_turns_in_a_list_by_count(store, get):
    store(lines("billing", LEDGER, [1], level="error"), noise("page", 9, repeats=2))

    assert services_of(get("patterns", top=3, **{**ERRORS, "sort": "count"})) == ["page", "page", "billing"]


@pytest.mark.parametrize(("noisy", "marks"), [("page", {}), (None, {"marks": "open"})])
@pytest.mark.usefixtures("few_forms")
def test_a_scan_with_too_many_kinds_goes_on_without_the_largest_service(store, get, marks, noisy):
    store(lines("billing", LEDGER, [1, *range(100, 160)], level="error"), noise(noisy, 60))

    answer = get("patterns", top=500, **ERRORS, **marks)

    ledger = answer["patterns"][-1]
    assert ledger["services"] == ["billing"]
    assert ledger["messages"] == 61
    assert answer["approximate"]
    assert f"the messages of {noisy or '(no service)'} before" in answer["note"]


@pytest.mark.usefixtures("few_forms")
def test_a_scan_that_has_spent_its_time_on_one_service_goes_on_without_it(store, get, monkeypatch):
    monkeypatch.setattr(message_patterns, "RANGE_S", 0)
    monkeypatch.setattr(message_patterns, "RANDOM_FORMS", 2)
    store(lines("billing", LEDGER, [1], level="error"), noise("page", 60))

    assert "billing" in services_of(get("patterns", **ERRORS))


@pytest.mark.slow
@pytest.mark.usefixtures("few_forms")
def test_noisy_services_give_way_one_after_the_other(store, get):
    earlier_noise = noise("app", 50, start=10, words=WORDS[100:])
    store(lines("billing", LEDGER, [1], level="error"), earlier_noise, noise("page", 50))

    answer = get("patterns", top=500, marks="open", **ERRORS)

    assert set(services_of(answer)) == {"billing", "app", "page"}
    assert "page, app" in answer["note"]


@pytest.mark.usefixtures("few_forms")
def test_noise_before_the_range_does_not_make_an_old_error_new(store, get):
    store(lines("billing", LEDGER, [-500, 1], level="error"), noise("page", 60, start=-100))

    (row,) = get("patterns", **ERRORS)["patterns"]

    assert row["first_ever"] == moment(-500)


# Changes


def test_too_many_kinds_of_one_service_hide_no_change_of_another(store, get, monkeypatch):
    monkeypatch.setattr(log_queries, "MAX_GROUPS", 20)
    store(
        lines("billing", "invoice sent", range(BEFORE, END, 60)),
        lines("billing", LEDGER, [400], level="error"),
        lines("wiki", "page served", range(BEFORE, 0, 10)),
        noise("page", 30, repeats=2),
    )

    answer = get("changes", **RANGE)

    findings = {(row["service"], row["finding"]) for row in answer["changes"]}
    assert ("billing", "new") in findings
    assert ("wiki", "stopped") in findings
    assert answer["approximate"]
    assert "falls of page may be missing" in answer["notes"][-1]


def test_the_errors_of_one_service_leave_rows_for_lesser_changes_of_another(store, get):
    errors = [
        lines("page", f"{word} failed", [30 * number] * 5, level="error") for number, word in enumerate(WORDS[:19])
    ]
    usual = [lines(service, "request served", range(BEFORE, END, 60)) for service in ("page", "wiki")]
    store(*errors, *usual, lines("wiki", "cache rebuilt", range(300, 400, 2)))

    answer = get("changes", **RANGE)

    assert "wiki" in {row["service"] for row in answer["changes"]}
    assert answer["left_out"]


def test_invented_environments_hide_no_release_of_another_service(store, get, monkeypatch):
    monkeypatch.setattr(release_detection, "MAX_ROWS", 30)
    monkeypatch.setattr(release_detection, "MAX_EXAMINED", 6)
    invented = [
        lines("page", "shown", [second] * 2, environment=word, release=release)
        for word in WORDS[:20]
        for second, release in [(-100, "1.0"), (200, "1.1")]
    ]
    store(*invented, lines("billing", "up", [-100], release="2.0"), lines("billing", "up", [100], release="2.1"))

    answer = get("changes", **RANGE)

    assert "billing" in {row["service"] for row in answer["changes"] if row["finding"] == "release"}
    assert release_detection.TOO_MANY in answer["notes"]


# Fields


@pytest.mark.parametrize("noisy", ["page", None])
def test_invented_field_names_hide_no_field_of_another_service(store, get, noisy):
    """The noisy service does not have the most messages."""
    invented = [
        lines(noisy, "shown", [9, 9], **dict.fromkeys(WORDS[start : start + 50], 1)) for start in range(0, 250, 50)
    ]
    store(*invented, lines("billing", "paid", range(20)), lines("billing", "paid", [1], invoice=7))

    answer = get("fields")

    counts = {field["name"]: field["messages"] for field in answer["fields"]}
    assert counts["invoice"] == 1
    assert counts["service"] == (31 if noisy else 21)
    assert len(counts) == 200
    assert list(counts.values()) == sorted(counts.values(), reverse=True)
    assert answer["messages"] == 31
    assert answer["approximate"]
