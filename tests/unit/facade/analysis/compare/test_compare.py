"""Tests of `GET /v1/compare`."""

import json

import pytest

from common import ids
from common.protocol.log_message import Message
from common.query.protocol.search import Matcher
from facade.analysis.compare import cluster_queries
from facade.analysis.compare.findings_to_query_terms import Terms
from facade.analysis.compare.significance import DimensionValue
from facade.query import search_params
from nodes.query.reducers import random_samples
from tests.unit.facade.query.conftest import BEGIN_MS

SIZE = 840
SINCE = {"from": ids.text_of_ms(BEGIN_MS + 1_000 * SIZE)}


def record(number, *, has_incident):
    """Every seventh request fails, and more of `noisy`. In an incident, most of `acme` fail on version 2."""
    customer, version = ("acme", "noisy", "c", "d", "e")[number % 5], 1 + number % 2
    fields = {"customer": customer, "version": version, "at": ids.text_of_ms(number), "id": f"{number:0120}"}
    if has_incident and (customer, version) == ("acme", 2) and number % 11:
        return fields | {"_msg": f"Quota {number} exceeded for {customer}", "level": "error", "status": 500}
    if number % 7 < (3 if customer == "noisy" else 1):
        return fields | {"_msg": f"request failed for {customer}", "level": "error", "status": 500}
    return fields | {"_msg": f"request served for {customer}", "level": "info", "status": 200}


@pytest.fixture
def incident(store):
    store((record(number, has_incident=number >= SIZE) for number in range(3 * SIZE)), every_ms=1_000)


def queries(answer):
    return [finding["query"] for finding in answer["findings"]]


@pytest.mark.usefixtures("incident")
@pytest.mark.parametrize("limit", [10_000, pytest.param(1_000, marks=pytest.mark.slow)])
def test_the_cause_comes_first_and_then_the_new_pattern(get, monkeypatch, limit):
    """The query of each finding selects the messages from which its shares were computed, also after a sample."""
    monkeypatch.setattr(cluster_queries, "SAMPLE_MESSAGES", limit)
    if limit < 3 * SIZE:
        monkeypatch.setattr(random_samples, "MOST_BYTES", 60_000)

    def count(*terms, **bounds):
        return sum(step["messages"] for step in get("counts", q=list(terms), step="all", **bounds)["counts"])

    answer = get("compare", q="level>=error", **SINCE)
    assert queries(answer) == ["customer=acme version=2", '@pattern="quota <#> exceeded for acme"']
    first = answer["findings"][0]
    assert first["field"] == "customer"
    assert first["value"] == "acme"
    assert first["within"] == {"version": "2"}
    for share, search, bounds in [
        ("share", "level>=error", SINCE),
        ("share_others", "level<error", SINCE),
        ("share_before", "level>=error", {"to": SINCE["from"]}),
    ]:
        assert first[share] == pytest.approx(count(search, first["query"], **bounds) / count(search, **bounds), 0.001)
    assert answer["approximate"] == (limit < 3 * SIZE)
    assert "clocks: at" in " ".join(answer["notes"])


@pytest.mark.parametrize("every_ms", [10, 1_000])
def test_the_time_before_ends_where_the_matches_rose_in_a_short_log_and_in_a_long_one(store, get, every_ms):
    store([{"code": int(number % 20 == 0)} for number in range(300)] + [{"code": 1}] * 200, every_ms=every_ms)

    answer = get("compare", q="code=1", **{"from": ids.text_of_ms(BEGIN_MS + 400 * every_ms)})

    assert answer["range"]["matches"] == 100
    assert answer["before"]["matches"] == 15
    assert 270 <= answer["before"]["others"] <= 285


@pytest.mark.slow
@pytest.mark.usefixtures("incident")
def test_each_reference_works_alone(get):
    """Without a query the range is compared with the time before, and without that time the matches with the rest."""
    dragged = get("compare", **SINCE)
    assert dragged["against"] == "before"
    assert dragged["findings"][0]["value"] == "quota <*> exceeded for acme"
    for parameters in ({}, {"from": "2020-01-01T00:00Z"}, {"against": "others", **SINCE}):
        answer = get("compare", q="level>=error", **parameters)
        assert answer["against"] == "others"
        assert answer["before"] is None
        assert queries(answer)[:3] == ["customer=acme version=2", "customer=noisy", "status=500"]
    assert get("compare")["against"] == "before"


@pytest.mark.slow
@pytest.mark.usefixtures("incident")
def test_extracted_fields_are_compared_and_limits_are_reported(get, monkeypatch):
    """The other messages get the fields of a stage too."""
    monkeypatch.setattr(cluster_queries, "MAX_FORMS", 3)
    answer = get("compare", q='level>=error | extract " for <tenant>"', top=1, **SINCE)
    [finding] = answer["findings"]
    assert {finding["query"], *finding["aliases"]} == {"customer=acme version=2", "tenant=acme version=2"}
    assert answer["more_findings"] is True
    assert answer["approximate"] is True
    assert "rarer patterns" in " ".join(answer["notes"])


@pytest.mark.slow
def test_unchanged_data_has_no_findings(store, get):
    """Although one customer, the status and a pattern have always gone with errors."""
    store((record(number, has_incident=False) for number in range(2 * SIZE)), every_ms=1_000)
    assert get("compare", q="level>=error", **SINCE)["findings"] == get("compare", **SINCE)["findings"] == []


@pytest.mark.slow
def test_a_provider_that_begins_to_fail_completely_in_a_healthy_system_is_the_cause(store, get):
    records = []
    for number in range(240):
        provider = ("northpay", "cardly", "walletx")[number % 3]
        charge = {"service": "shop", "logger": "shop", "provider": provider, "content-length": 34 + len(provider)}
        if number >= 180 and provider == "northpay":
            charge |= {"_msg": "charge failed", "level": "error", "status": 502}
            records += [{"_msg": "Exception on /pay", "level": "error", "service": "shop", "logger": "shop"}] * 2
        records += [charge, *[{"service": "web"}] * 3]
    store(records, every_ms=1_000)

    answer = get("compare", q="level>=error", **{"from": ids.text_of_ms(BEGIN_MS + 720_000)})

    assert [(finding["kind"], finding["query"], *finding["aliases"]) for finding in answer["findings"]] == [
        ("higher", "provider=northpay", "content-length=42"),
        ("higher", "service=shop", "logger=shop"),
        ("symptom", '@pattern="exception on <#>"'),
        ("symptom", "status=502", '@pattern="charge failed"'),
    ]
    assert answer["findings"][0]["rate_before"] == 0


@pytest.mark.slow
def test_a_failed_region_is_not_hidden_by_its_retries_if_the_range_begins_before_the_incident(store, get):
    records = []
    for number in range(450):
        record = {"region": ("north", "east", "west")[number % 3], "attempts": 1 if number % 16 else 3}
        if number >= 345 and record["region"] == "north":
            record |= {"level": "error", "attempts": 3}
        records.append(record)
    store(records, every_ms=1_000)

    answer = get("compare", q="level>=error", **{"from": ids.text_of_ms(BEGIN_MS + 300_000)})

    assert queries(answer)[0] == "region=north"


@pytest.mark.slow
def test_values_that_a_query_cannot_tell_apart_are_one(store, get):
    """Otherwise the numbers of a finding would include the messages that it was compared with."""
    store([{"app": "Shop", "level": "error"}, {"app": "shop", "level": "info"}] * 40)
    assert get("compare", q="level>=error")["findings"] == []


def test_a_comparison_ends_at_its_deadline(store, http, monkeypatch):
    """It is refused, because silence would look like an answer. Its slot is free afterwards."""
    store([{"host": "a"}] * 9)
    with monkeypatch.context() as patched:
        patched.setattr(cluster_queries, "LONGEST_QUESTION_S", 0)
        assert {http.simulate_get("/v1/compare").status_code for _ in range(3)} == {503}
    assert http.simulate_get("/v1/compare").status_code == 200


@pytest.mark.slow
def test_too_few_messages_get_a_reason(store, get):
    """Silence must not look like a comparison that found nothing."""
    assert "at least 5 matches" in get("compare", q="disk")["notes"][0]
    store([{"host": "a"}] * 9)
    assert "no other messages" in get("compare", q="host=a")["notes"][0]
    assert "hots" in get("compare", q="hots=a")["hint"]


@pytest.mark.parametrize("parameters", ["against=x", "against=others", "top=0", "q=(", "limit=1", "from=soon"])
def test_mistakes_are_refused(http, parameters):
    """They get status 400."""
    assert http.simulate_get(f"/v1/compare?{parameters}").status_code == 400


@pytest.mark.parametrize("name", ["host", "level", "msg", "a b", "-x", 'é"'])
def test_a_term_selects_its_value_whatever_it_contains(name):
    """It is printable, so it can be copied from a terminal."""
    for text in [
        "",
        "*",
        "a b",
        "OR",
        "(",
        '"\\n',
        "\x1b[0m\b\f\n\0",
        "😀\U000e0001",
        "10.0.0.0/8",
        "[1]",
        "x" * 5_000,
    ]:
        term = Terms(has_topics=False).query((DimensionValue(name, text),))
        matcher = Matcher(search_params.search({"q": term}))
        messages = [Message(ids.first_id(1), "text", json.dumps({name: value})) for value in (text, "other")]
        assert term.isprintable() is True
        assert [matcher.matches(message) for message in messages] == [True, False]


def stretch(length, errors):
    """Some messages, of which the first are errors of one host."""
    return [{"level": "error", "host": "bad"}] * errors + [{"level": "info", "host": "good"}] * (length - errors)


@pytest.mark.slow
def test_the_time_before_is_three_times_as_long_as_the_range_or_else_ten_minutes(store, get):
    store(stretch(60, 0), every_ms=60_000)

    long = get("compare", **{"from": ids.text_of_ms(BEGIN_MS + 50 * 60_000)})
    assert long["range"]["matches"] == 10
    assert long["before"]["matches"] == 28  # one in each minute of 27, and one at their start

    store(stretch(30, 0), begin_ms=BEGIN_MS + 3_600_000)
    store(stretch(5, 0), begin_ms=BEGIN_MS + 3_601_000)
    short = get("compare", **{"from": ids.text_of_ms(BEGIN_MS + 3_601_000)})
    assert short["before"]["from"] == ids.text_of_ms(BEGIN_MS + 3_600_030 - 600_000)


@pytest.mark.slow
def test_without_a_query_and_a_start_the_newest_quarter_is_compared_with_the_time_before(store, get):
    store(stretch(100, 0))
    answer = get("compare")
    assert answer["against"] == "before"
    assert answer["range"]["matches"] == 25
    assert "are the selection" in " ".join(answer["notes"])


@pytest.mark.slow
@pytest.mark.parametrize(("earlier", "against"), [(19, "others"), (20, "both")])
def test_the_time_before_counts_only_with_twenty_messages(store, get, earlier, against):
    store(stretch(earlier, 5) + stretch(20, 5))
    since = {"from": ids.text_of_ms(BEGIN_MS + earlier)}

    answer = get("compare", q="level>=error", **since)

    assert answer["against"] == against
    assert ("too few matches before" in " ".join(answer["notes"])) == (against == "others")
    assert get("compare", q="level>=error", against="others", **since)["before"] is None


@pytest.mark.slow
def test_a_finding_has_the_rate_at_which_its_messages_match(store, get):
    store((stretch(20, 2) + [{"level": "info", "host": "bad"}] * 3) * 30)
    [finding] = get("compare", q="level>=error")["findings"]
    assert finding["query"] == "host=bad"
    assert finding["kind"] == "higher"
    assert finding["matches"] == 60
    assert finding["rate"] == 0.4
    assert finding["rate_before"] is None


@pytest.mark.slow
def test_paths_that_hardly_repeat_are_compared_by_their_shapes(store, get):
    store(
        {"level": "info", "path": f"/items/{number}"} if number % 5 else {"level": "error", "path": f"/pay/{number}"}
        for number in range(300)
    )
    answer = get("compare", q="level>=error")
    assert queries(answer) == ['@shape(path)="/pay/*"']
    assert "hardly repeat among the matches: path" in " ".join(answer["notes"])


def test_a_range_with_too_many_messages_is_shortened_to_its_newest_part(store, get, monkeypatch):
    monkeypatch.setattr(cluster_queries, "MAX_MESSAGES", 10)
    store(stretch(40, 0))
    answer = get("compare", q="host=good")
    assert answer["range"]["from"] == ids.text_of_ms(BEGIN_MS + 30)
    assert answer["range"]["matches"] == 10
    assert answer["approximate"] is True
    assert answer["range"]["from"] in " ".join(answer["notes"])


@pytest.mark.slow
def test_findings_beyond_top_are_announced(store, get):
    store([{"level": "error", "host": "worse"}, *stretch(30, 1)] * 9)

    assert get("compare", q="level>=error", top=1)["more_findings"] is True
    assert get("compare", q="level>=error", top=2)["more_findings"] is False


@pytest.mark.slow
def test_the_others_get_extracted_fields_too_and_a_searched_field_is_no_finding(store, get):
    store([{"_msg": "for acme", "code": 500}, {"_msg": "for acme", "code": 200}] * 30)
    store([{"_msg": "for other", "code": 200}] * 120, begin_ms=BEGIN_MS + 1_000)

    findings = get("compare", q='code=500 | extract "for <tenant>"')["findings"]

    assert {finding["field"] for finding in findings} == {"tenant"}
    assert {finding["share_others"] for finding in findings} == {0.2}


@pytest.mark.slow
def test_a_comparison_of_a_sample_says_so_and_has_exact_numbers(store, get, monkeypatch):
    monkeypatch.setattr(cluster_queries, "SAMPLE_MESSAGES", 200)
    store(stretch(2, 1) * 150)

    answer = get("compare", q="level>=error")

    assert [finding["matches"] for finding in answer["findings"]] == [150]
    assert answer["approximate"] is True
    assert "rare values may be missed" in " ".join(answer["notes"])


@pytest.mark.slow
def test_a_steep_rise_from_hardly_any_matches_is_compared_only_with_the_others(store, get):
    store(stretch(100, 0) + stretch(2, 1) * 30)

    answer = get("compare", q="level>=error", **{"from": ids.text_of_ms(BEGIN_MS + 100)})

    assert answer["against"] == "others"
    assert answer["before"]["matches"] == 0


def test_a_comparison_is_refused_while_too_many_others_wait(system, http, monkeypatch):
    monkeypatch.setattr(system.client.comparisons, "acquire", lambda _timeout_s: False)

    assert http.simulate_get("/v1/compare").status_code == 503


def test_patterns_that_a_limit_leaves_out_make_a_comparison_approximate(store, get, monkeypatch):
    monkeypatch.setattr(cluster_queries, "MAX_FORMS", 1)
    store([{"_msg": "disk full", "code": 1}, {"_msg": "timeout", "code": 1}, {"code": 0}] * 5)

    assert get("compare", q="code=1")["approximate"] is True


@pytest.mark.slow
def test_a_finding_has_its_earlier_rate_and_the_searched_level_is_no_finding(store, get):
    def hosts(errors):
        bad = [{"host": "bad", "level": "error" if number < errors else "info"} for number in range(5)]
        return [*bad, *({"host": "good", "level": level} for level in ("error", "info", "info", "info", "info"))]

    store(hosts(1) * 25 + hosts(5) * 50)

    answer = get("compare", q="level>=error", **{"from": ids.text_of_ms(BEGIN_MS + 250)})

    [finding] = answer["findings"]
    assert finding["kind"] == "risen"
    assert finding["rate_before"] == 0.2
    assert answer["notes"] == []
    assert "hint" not in answer


@pytest.mark.slow
def test_a_rise_without_a_cause_is_noted(store, get):
    store([{"code": code} for code in [1, 0, 0, 0] * 20 + [1, 1, 1, 0] * 20])

    def notes(since_ms, **params):
        return get("compare", q="code=1", **{"from": ids.text_of_ms(BEGIN_MS + since_ms)}, **params)["notes"]

    [note] = notes(80, against="both")
    assert "more frequent" in note
    assert notes(80, against="others") == []


def test_without_a_query_and_a_start_the_range_is_at_most_an_hour(store, get):
    store(stretch(9, 0), every_ms=3_600_000)

    assert get("compare")["range"]["from"] == ids.text_of_ms(BEGIN_MS + 7 * 3_600_000 + 1)


@pytest.mark.slow
def test_candidates_that_were_not_examined_are_announced(store, get, monkeypatch):
    monkeypatch.setattr("facade.analysis.compare.ranking.CANDIDATES", 1)
    store([{"level": "error", "host": "bad", "zone": "z"}, *stretch(3, 0)] * 30)

    answer = get("compare", q="level>=error")

    assert len(answer["findings"]) == 1
    assert answer["more_findings"] is True


@pytest.mark.slow
def test_a_value_that_only_rises_with_its_service_is_no_finding(store, get):
    """The incident has begun before the range, and there are more services than countries."""

    def delivery(number):
        carrier, version, country = "aabcd"[number % 5], number % 2, ("de", "de", "fr")[number % 3]
        fails = number % 83 == 0 or (number > 2_400 and (carrier, version) == ("a", 1))
        fields = {"service": "delivery", "carrier": carrier, "version": version, "country": country}
        if number % 7 == 0:
            fails, fields = number % 13 == 0, {"service": f"other-{number % 11}"}
        return fields | {"_msg": "done", "level": "error" if fails else "info"}

    store(map(delivery, range(5_000)), every_ms=1_000)

    answer = get("compare", q="level>=error", **{"from": ids.text_of_ms(BEGIN_MS + 3_000_000)})

    assert ["carrier=a version=1"] == queries(answer)


def test_by_kind_names_an_event_whose_quote_makes_its_key_long(store, get):
    message = " ".join(["the bank is closed"] * 6)
    event = {"level": "error", "sentry.fingerprint": "{{ default }}", "exception.stacktrace": f"BankError: {message}"}
    store([{"_msg": "failed", **event}, *[{"_msg": "fine"}] * 9] * 15, every_ms=1_000)

    findings = get("compare", q="level>=error", by="kind")["findings"]

    titles = {title for finding in findings for title in (finding["title"], *finding["alias_titles"])}
    assert f"BankError - {message}" in titles


def test_by_kind_counts_a_kind_without_its_parts(store, get):
    refused = "Error: connect ECONNREFUSED\n    at call (/app/http.js:1:1)"
    failures = [{"_msg": text, "level": "error"} for text in (refused, refused + "\n    at pay (/app/cart.js:1:1)")]
    store([*failures, *[{"_msg": "fine"}] * 9] * 15, every_ms=1_000)

    findings = get("compare", q="level>=error", by="kind")["findings"]

    assert [15, 15] == [finding["matches"] for finding in findings]


def test_by_kind_names_exceptions_requests_and_patterns_in_words(store, get):
    failures = {
        "RangeError at roof.js:rain": {"_msg": "RangeError: 7\n    at rain (/app/roof.js:1:1)"},
        "POST /cart/* 500": {"_msg": "request", "method": "POST", "path": "/cart/7", "status": 500},
        'messages like "quota … exceeded"': {"_msg": "Quota 7 exceeded"},
    }
    records = [failure | {"level": "error"} for failure in failures.values()] + [{"_msg": "fine"}] * 9
    store(records * 15, every_ms=1_000)

    findings = get("compare", q="level>=error", by="kind")["findings"]

    titles = {title for finding in findings for title in (finding["title"], *finding["alias_titles"])}
    assert titles >= failures.keys()
    assert {finding["matches"] for finding in findings} == {15}
    assert "title" not in get("compare", q="level>=error")["findings"][0]
