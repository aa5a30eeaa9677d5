"""A mark hides what the user has pointed at: the lines of one row, in one environment, or of the known releases."""

import itertools
from types import SimpleNamespace

import pytest

from common import ids
from common.error_tracking.marks.error_states import Occurrences, state_and_marks
from common.error_tracking.marks.mark_storage import NARROW_MARKS, TOPIC, MarkScope, StoredMark
from common.error_tracking.marks.message_kind_hashes import hash_of
from common.protocol.log_message import Message, canonical
from common.telemetry.metrics import Timing
from facade.client import replicated_objects
from facade.error_tracking.error_list import search as error_search
from facade.error_tracking.marks import lookup, mark_changes, marks_from_request
from tests.support.facades.logged_copies import counts, mark, rows
from tests.support.stored_objects import texts_in

PAGES = [
    "about",
    "blog",
    "contact",
    "help",
    "jobs",
    "legal",
    "news",
    "press",
    "shop",
    "status",
    "terms",
    "team",
    "wiki",
    "zoo",
]
FLOOD = "GET /<*> 500"


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_ms=ids.now_ms())
    monkeypatch.setattr(ids, "now_ms", lambda: clock.now_ms)
    return clock


@pytest.fixture
def log(system, clock):
    """Stores errors of the service `shop`. A second passes before and after them."""
    numbers = itertools.count()

    def log(text="disk full", count=1, **fields):
        time_ns = (clock.now_ms + 1_000) * 1_000_000
        clock.now_ms += 2_000
        stored = canonical({"level": "error", "service": "shop"} | fields)
        messages = [Message(ids.id_at(time_ns, next(numbers)), text, stored) for _ in range(count)]
        system.store(messages)
        return messages[-1].id

    return log


@pytest.fixture
def flood(log):
    for page, count in (*((page, 1) for page in PAGES), ("checkout", 50)):
        log("request", count, method="GET", path=f"/{page}", status=500)


@pytest.mark.usefixtures("flood")
def test_a_mark_on_a_row_leaves_the_rows_beside_it(system, http):
    row = rows(http)[FLOOD]
    assert ["GET /checkout 500"] == row["except"]

    mark(http, FLOOD, **{"except": row["except"]})

    assert {"GET /checkout 500": 50} == counts(http)
    assert {FLOOD: 14} == counts(http, "hidden")
    (stored,) = texts_in(system.client, TOPIC)
    assert "checkout" not in stored


@pytest.mark.usefixtures("flood")
def test_a_mark_excepts_the_kinds_that_its_query_does_not_find(http):
    made = mark(http, FLOOD, query="-path=/checkout").json

    assert 0 == made["outside_query"]
    assert {"GET /checkout 500": 50} == counts(http)


@pytest.mark.usefixtures("flood")
def test_a_row_excludes_a_hidden_kind_that_fits_it(http):
    mark(http, "GET /checkout 500", "resolved")

    assert {FLOOD: 14} == counts(http)
    assert ["GET /checkout 500"] == rows(http)[FLOOD]["except"]


@pytest.mark.slow
def test_marking_a_template_again_does_not_reveal_what_it_hid(http, log):
    names = "ann", "bob", "eve", "joe", "kim"
    for name in names:
        log(f"mailbox {name} is almost full")
    mark(http, "mailbox <*> is almost full", **{"except": [f"mailbox {name} is almost full" for name in names[1:]]})
    assert {"mailbox <*> is almost full": 4} == counts(http)

    ((kind, row),) = rows(http).items()
    mark(http, kind, **{"except": row["except"]})

    assert {} == counts(http)


def test_a_failure_that_a_mark_would_not_cover_has_its_own_row(http, log):
    for word in (*PAGES, "failed"):
        log(f"the nightly job {word}")

    assert {"the nightly job <*>": 14, "the nightly job failed": 1} == counts(http)
    mark(http, "the nightly job <*>")
    assert {"the nightly job failed": 1} == counts(http)


@pytest.mark.parametrize("limit", [{"environment": "STAGING"}, {"query": "env=staging disk"}])
def test_a_mark_for_one_environment_divides_its_kind(http, log, limit):
    newest_open = [log(env="prod", count=2), log()][-1]
    log(env="staging", count=4, level="fatal")

    made = mark(http, **limit).json

    assert ["staging"] == [stored["environment"].lower() for stored in made["marks"]]
    assert "note" not in made
    assert {"disk full": 3} == counts(http)
    assert {"disk full": 4} == counts(http, "hidden")
    row = rows(http)["disk full"]
    assert ["prod"] == row["environments"]
    assert "error" == row["level"]
    assert newest_open == row["example"]["id"]


def test_a_query_that_excludes_one_environment_marks_the_others(http, log):
    for fields in ({"env": "prod"}, {"env": "staging"}, {}):
        log(**fields)

    made = mark(http, query="-env=prod").json["marks"]

    assert ["", "staging"] == [stored["environment"] for stored in made]
    assert {"disk full": 1} == counts(http)


def test_the_response_counts_the_lines_that_the_query_excludes(http, log):
    log("refused with 429", env="prod")
    log("refused with 401", count=2, env="prod")
    log("refused with 401", service="mail")

    made = mark(http, "refused with <#>", query="429").json

    assert 2 == made["outside_query"]
    assert "2 lines" in made["note"]
    assert made["marks"][0]["environment"] is None


def test_a_resolution_that_an_ignore_overrules_says_so(http):
    (ignore,) = mark(http).json["marks"]

    assert ignore["id"] in mark(http, state="resolved", environment="prod").json["note"]
    assert "note" not in mark(http, state="resolved").json


@pytest.mark.parametrize(
    ("later", "is_back"),
    [({"release": "1.0.0"}, False), ({"release": "1.1.0"}, False), ({"release": "1.2.0"}, True), ({}, True)],
)
def test_only_an_unknown_release_or_none_ends_a_resolution_for_the_next_release(http, log, later, is_back):
    log(env="prod", release="1.0.0")
    log(env="staging", release="1.1.0")
    log(env="prod", release="1.2.0", service="mail")
    (made,) = mark(http, state="resolved", next_release=True, environment="prod").json["marks"]

    log(env="prod", **later)

    assert made["next_release"]
    assert [True] * is_back == [row["back"] for row in rows(http, q="env=prod service=shop").values()]


@pytest.mark.slow
def test_known_releases_outlive_their_lines_and_a_second_resolution(system, http, log):
    oldest = log(release="1.0.0")
    mark(http, state="resolved", next_release=True)
    assert http.simulate_delete(f"/v1/messages/{oldest}").status_code < 300
    log(release="1.1.0")
    assert rows(http)["disk full"]["back"]

    mark(http, state="resolved", next_release=True)
    log(release="1.0.0")
    log(release="1.1.0")

    assert {} == counts(http)
    assert not any("1.0.0" in text for text in texts_in(system.client, TOPIC))


@pytest.mark.slow
def test_a_mark_says_when_it_forgets_old_releases(http, log, monkeypatch):
    monkeypatch.setattr(marks_from_request, "MOST_RELEASES", 1)
    for release in ("1.0.0", "1.1.0", "1.0.0", "1.1.0", "1.0.0"):
        log(release=release)
    assert ["1.1.0", "1.0.0"] == rows(http)["disk full"]["releases"]

    assert "latest 1 releases" in mark(http, state="resolved", next_release=True).json["note"]


def test_a_mark_in_the_topic_of_0_10_applies_and_can_be_replaced_or_removed(system, http, get, log, monkeypatch):
    def mark_as_0_10():
        with monkeypatch.context() as patch:
            patch.setattr(mark_changes, "store_of", lambda _mark: NARROW_MARKS)
            return mark(http, state="resolved", next_release=True).json["marks"][0]

    log(release="1.0.0")
    narrow = mark_as_0_10()
    assert [narrow] == get("marks")["marks"]
    assert {} == counts(http)

    (plain,) = mark(http).json["marks"]
    assert [plain] == get("marks")["marks"]
    assert [None] == [entry.mark for entry in replicated_objects.read(system.client, NARROW_MARKS, Timing()).values()]

    http.simulate_delete(f"/v1/marks/{mark_as_0_10()['id']}")
    assert [] == get("marks")["marks"]


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ({"next_release": True}, "needs the state resolved"),
        ({"next_release": True, "state": "resolved"}, "has a release"),
        ({"next_release": True, "state": "resolved"}, "release, service.version or app_version"),
        ({"except": ["disk <*>"]}, "apply to nothing"),
        ({"query": "timeout"}, "finds no line"),
        ({"query": "(disk"}, ")"),
        ({"environment": ""}, "environment"),
    ],
)
def test_a_mark_that_cannot_work_is_refused(http, get, log, body, reason):
    log()

    response = mark(http, **body)

    assert 400 == response.status_code
    assert reason in response.text
    assert [] == get("marks")["marks"]


@pytest.mark.slow
def test_the_log_is_read_once_more_however_many_services_have_a_mark(http, log, monkeypatch):
    services = PAGES[:4]
    for service, text in itertools.product(services, services):
        log(text, service=service)
    for service in services:
        mark(http, service, service=service)
    tables = []
    tabulate = lookup.tabulate
    monkeypatch.setattr(lookup, "tabulate", lambda *arguments: tables.append(arguments) or tabulate(*arguments))

    assert dict.fromkeys(services, 3) == counts(http)
    assert 1 == len(tables)


def test_a_new_release_before_the_range_ends_a_resolution_as_on_the_page_of_the_error(http, log, clock):
    log(release="1.0.0")
    mark(http, state="resolved", next_release=True)
    log(release="1.1.0")
    since = {"from": ids.text_of_ms(clock.now_ms)}
    log(release="1.0.0")

    assert "back" == http.simulate_get("/v1/error", params={"kind": "disk full"}).json["state"]
    assert [True] == [row["back"] for row in rows(http, **since).values()]


def test_the_query_of_a_row_excludes_a_hidden_environment_with_a_long_name(http, log):
    log(env="production")
    log(env="preview-" * 40)
    mark(http, environment="preview-" * 40)

    assert {"disk full": 1} == counts(http)


@pytest.mark.parametrize("place", ["service", "environment"])
def test_a_note_says_when_the_query_of_a_row_cannot_exclude_all_hidden_places(http, log, monkeypatch, place):
    monkeypatch.setattr(error_search, "NAMED_PLACES", 1)

    def hide(number):
        log(**{place: f"preview-{number}"})
        mark(http, **{place: f"preview-{number}"})
        return http.simulate_get("/v1/patterns", params={"by": "kind", "marks": "open"}).json

    log(environment="production")
    assert "note" not in hide(1)
    assert {"disk full": 1} == counts(http)

    answer = hide(2)
    assert "also find hidden lines" in answer["note"]
    assert [1] == [row["messages"] for row in answer["patterns"]]


def test_each_environment_has_its_own_mark_in_any_spelling(http, get):
    for environment in ("prod", "staging", "PROD"):
        mark(http, environment=environment)

    assert sorted(made["environment"] for made in get("marks")["marks"]) == ["PROD", "staging"]


def test_a_mark_for_the_lines_without_an_environment_is_neither_wide_nor_replaces_a_wide_one(http, get, log):
    log()
    log(env="prod", count=2)
    mark(http, query="-env=*")
    assert counts(http) == {"disk full": 2}
    assert counts(http, "hidden") == {"disk full": 1}

    mark(http)
    assert len(get("marks")["marks"]) == 2


def test_a_request_marks_a_limited_number_of_environments_and_each_counts_as_a_mark(http, log, monkeypatch):
    monkeypatch.setattr(marks_from_request, "MOST_ENVIRONMENTS", 2)
    for environment in ("dev", "prod", "PROD", "staging"):
        log(env=environment)
    assert "over 2 environments" in mark(http, query="env=*").text
    monkeypatch.setattr(mark_changes, "MOST_MARKS", 1)
    assert "at most 1 marks" in mark(http, query="-env=dev").text
    monkeypatch.setattr(mark_changes, "MOST_MARKS", 2)

    assert len(mark(http, query="@record(environment) = * -env=dev").json["marks"]) == 2

    monkeypatch.setattr(mark_changes, "MOST_MARKS", 1)
    assert mark(http, state="resolved", environment="prod").status_code == 200, "a replacement needs no room"


def test_a_named_environment_wins_over_those_of_the_query(http, log):
    log(env="prod")
    log(env="staging")

    made = mark(http, environment="prod", query="env=*").json

    assert [stored["environment"] for stored in made["marks"]] == ["prod"]
    assert made["outside_query"] == 0
    assert "finds no line" in mark(http, environment="prod", query="env=staging").text


@pytest.mark.parametrize(("most", "outside_query"), [(2, 0), (1, 1)])
def test_a_mark_keeps_its_exceptions_and_adds_those_of_its_query_if_they_fit(
    http, log, monkeypatch, most, outside_query
):
    monkeypatch.setattr(marks_from_request, "MOST_EXCEPTIONS", most)
    for job in ("mail", "backup", "report"):
        log(f"job {job} stuck")

    made = mark(http, "job <*> stuck", query="mail", **{"except": ["job report stuck"]}).json

    assert made["outside_query"] == outside_query
    assert sum(row["messages"] for row in rows(http).values()) == 2 - outside_query


def test_only_an_ignore_overrules_and_only_a_resolution_is_overruled(http):
    mark(http, state="resolved")
    assert "note" not in mark(http, state="resolved", environment="prod").json

    mark(http)
    assert "note" not in mark(http, environment="prod").json


def test_a_resolution_remembers_the_latest_releases_in_any_case_and_says_if_it_forgets_one(http, log, monkeypatch):
    monkeypatch.setattr(marks_from_request, "MOST_RELEASES", 2)
    for release in ("v2", "v1", "v2"):
        log(release=release)
    assert rows(http)["disk full"]["releases"] == ["v1", "v2"]
    assert "note" not in mark(http, state="resolved", next_release=True).json
    log(release="v3")

    assert "latest 2 releases" in mark(http, state="resolved", next_release=True).json["note"]

    log(release="V2")
    log(release="v3")
    assert rows(http) == {}
    log(release="v1")
    assert rows(http)["disk full"]["back"]


def test_a_second_resolution_remembers_a_release_whose_lines_are_gone(http, log):
    oldest = log(release="v1")
    mark(http, state="resolved", next_release=True)
    assert http.simulate_delete(f"/v1/messages/{oldest}").status_code < 300
    log(release="v2")

    mark(http, state="resolved", next_release=True)
    log(release="v1")

    assert rows(http) == {}


@pytest.mark.usefixtures("flood")
def test_a_row_does_not_except_what_only_the_mark_that_it_would_replace_hides(http):
    mark(http, FLOOD, **{"except": [f"GET /{page} 500" for page in PAGES]})

    assert rows(http)[FLOOD]["except"] == []


def test_the_later_mark_counts_if_a_request_fails_between_the_two_internal_topics(http, get, log, monkeypatch):
    log(release="v1")
    mark(http, state="resolved", next_release=True)
    write = replicated_objects.write
    monkeypatch.setattr(
        replicated_objects, "write", lambda *given, **options: given[2].mark and write(*given, **options)
    )  # Removals are lost.

    (plain,) = mark(http).json["marks"]

    assert get("marks")["marks"] == [plain]


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        (["ignored", "ignored"], "ignored"),
        (["ignored", "resolved"], "resolved"),
        (["resolved", "open"], "open"),
        (["open", "back"], "back"),
        ([], "open"),
    ],
)
def test_an_error_has_the_state_of_the_environment_that_needs_most_attention(states, expected):
    scope = MarkScope("default", "shop")
    marks, occurrences = [], []
    for environment, state in zip(("prod", "staging"), states, strict=False):
        lines = Occurrences(scope, environment, None, "disk full", 1, last_ms=3 if state == "back" else 1)
        occurrences.append(lines)
        if state != "open":
            decision = "ignored" if state == "ignored" else "resolved"
            place = {"scope": scope, "kind_hash": hash_of(lines.kind), "wildcards": (), "environment": environment}
            marks.append(StoredMark(**place, state=decision, author=None, at_ms=2))

    assert state_and_marks(marks, occurrences) == (expected, set(marks))
