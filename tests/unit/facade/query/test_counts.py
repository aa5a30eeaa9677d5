"""Tests of counts, statistics and field lists, from HTTP down to the scan."""

import itertools
import random
from datetime import datetime

import pytest

from common import ids
from common.errors import RequestError
from common.query.protocol.partial_count_encoding import SentSummary
from common.query.protocol.summary_requests import Counted, StepCount, Surveyed
from common.telemetry.metrics import Timing
from facade.query import counts, field_listing
from tests.unit.facade.query.conftest import BEGIN_MS
from tests.unit.facade.query.scripted import ScriptedNode


def answers(system, seconds=3, **params):
    """The steps of each answer, if every request to a node takes some seconds."""
    cursor = ""
    while cursor is not None:
        question, clock = counts.parse({**params, "after": cursor}), lambda: seconds * len(system.attempts())
        answer, _ = counts.count(system.client, question, Timing(), lambda: False, clock=clock)
        cursor = answer.next
        yield answer.counts


@pytest.mark.slow
def test_the_most_frequent_value_is_first_although_it_comes_last(store, get):
    """One client sends 5,000 of 11,000 messages, after 6,000 others."""
    store({"client": f"c{number}" if number < 6_000 else "flood"} for number in range(11_000))
    (step,), (field,) = get("counts", by="client")["counts"], get("fields", name="client")["fields"]

    assert ("flood", 5_000) == next(iter(step["by"].items()))
    assert 20 == len(step["by"])
    assert step["more_values"] is True
    assert step.get("approximate") is None
    assert {"value": "flood", "messages": 5_000} == field["values"][0]
    assert field["approximate"] is False
    (field,) = get("fields")["fields"]  # among all fields, fewer values are kept
    assert "flood" == field["values"][0]["value"]
    assert field["approximate"] is True


def test_groups_are_the_stored_values_of_the_first_field(store, get):
    """Empty values form no group, long ones are truncated and marked, and `@level` is the normalised level."""
    store([{"level": "ERROR", "n": 2}, {"level": 50}, {"n": True}, {"n": 1.0}, {"n": ""}, {"url": "é" * 101}])

    assert {"ERROR": 1, "50": 1, "true": 1, "1.0": 1} == get("counts", by="level,n")["counts"][0]["by"]
    assert {"error": 2} == get("counts", by="@level")["counts"][0]["by"]
    assert get("counts", by="url")["counts"][0]["approximate"]
    n, _, url = get("fields", top=3)["fields"]
    assert 4 == n["messages"]
    assert ["", "1.0", "2"] == [value["value"] for value in n["values"]]
    assert [{"value": "é" * 100, "messages": 1, "truncated": True}] == url["values"]


@pytest.mark.slow
def test_statistics_of_few_numbers_are_exact(store, get):
    """Numbers in texts count, other values do not."""
    store([*({"n": number, "odd": number % 2} for number in range(1, 100)), {"n": "100"}, {"n": "x"}, {"n": "1e999"}])
    (step,) = get("counts", of="n", by="odd", percentiles="7,99.9")["counts"]

    assert {"count": 100, "sum": 5_050, "mean": 50.5, "min": 1, "max": 100, "p7": 7, "p99.9": 100} == step["stats"]
    assert {"0": 2_450, "1": 2_500} == {value: stats["sum"] for value, stats in step["stats_by"].items()}
    assert "took" in get("counts", of="took")["hint"]


@pytest.mark.slow
@pytest.mark.usefixtures("short_scans")
def test_a_slow_step_with_statistics_is_never_split(system, store):
    """Its percentiles are within 1 %. If it takes too long, the request fails instead of describing a part."""
    rng = random.Random(1)
    numbers = [rng.lognormvariate(3, 2) * rng.choice((-1, 0, 1, 1, 1, 1)) for _ in range(6_000)]
    store({"n": number} for number in numbers)
    ((step,),) = answers(system, 0.5, of="n", percentiles="1,25,50,99")

    assert min(numbers) == step.stats["min"]
    assert max(numbers) == step.stats["max"]
    assert pytest.approx(sum(numbers)) == step.stats["sum"]
    for percent in (1, 25, 50, 99):
        assert pytest.approx(sorted(numbers)[60 * percent - 1], rel=0.01) == step.stats[f"p{percent}"]
    with pytest.raises(RequestError, match="shorter"):
        list(answers(system, 3_700, of="n"))


@pytest.mark.slow
@pytest.mark.usefixtures("short_scans")
def test_partial_answers_add_up_and_say_what_they_lack(system, store):
    """Top values of a step that is split between answers are marked, and so is an unfinished field list."""
    store({"n": number % 30} for number in range(3_000))
    parts = list(itertools.chain(*answers(system, by="n", top="1")))
    assert 3_000 == sum(part.messages for part in parts)
    assert parts[0].approximate is True
    assert parts[-1].approximate is True
    for seconds in (0.7, 1, 2):
        steps = itertools.chain(*answers(system, seconds, step="1s", of="n"))
        assert [1_000] * 3 == [step.stats["count"] for step in steps]

    _, request, top = field_listing.parse({})
    listed = field_listing.survey(
        system.client, request, top, Timing(), lambda: False, clock=itertools.count(0, 3).__next__
    )
    assert listed.approximate is listed.fields[0].approximate is True


@pytest.mark.slow
def test_a_field_list_says_that_rare_names_are_left_out(store, get):
    """The frequent ones stay exact."""
    store({f"rare{number}": 1, "host": "a"} for number in range(500))
    answer = get("fields")

    assert 200 == len(answer["fields"])
    assert answer["approximate"] is True
    assert answer["fields"][0].items() >= {"name": "host", "messages": 500, "approximate": False}.items()


@pytest.mark.parametrize(
    ("tz", "step", "begin", "hours"),
    [
        ("Europe/Berlin", "1d", "2026-03-27T23:00", [24, 23, 24]),
        ("Europe/Berlin", "1d", "2026-10-23T22:00", [24, 25, 24]),
        ("Europe/Berlin", "1h", "2026-10-24T23:00", [1, 1, 1, 1]),
        ("America/New_York", "6h", "2026-11-01T04:00", [7, 6]),
        ("America/Santiago", "1d", "2026-09-05T04:00", [24, 23]),  # a day without a midnight
        ("Asia/Kolkata", "1h", "2026-01-01T00:30", [1, 1]),
        ("-05:30", "1d", "2026-01-01T05:30", [24, 1]),
    ],
)
def test_steps_follow_the_clocks_of_a_time_zone(store, get, tz, step, begin, hours):
    """Also when they change."""
    store([{}] * sum(hours), every_ms=3_600_000, begin_ms=int(datetime.fromisoformat(f"{begin}Z").timestamp()) * 1_000)
    steps = get("counts", step=step, tz=tz)["counts"]

    assert f"{begin}:00.000Z" == steps[0]["time"]
    assert hours == [step["messages"] for step in steps]


@pytest.mark.slow
@pytest.mark.parametrize("step", ["1s", "1h"])
def test_many_steps_take_several_answers(system, store, step):
    """Both from a scan and from the precomputed hours."""
    store([{}] * 2_100, every_ms=3_600_000)
    pages = list(answers(system, 0, step=step))

    assert len(pages) > 1
    assert [1] * 2_100 == [step.messages for page in pages for step in page]


@pytest.mark.parametrize(
    "given", ["tz=Berlin", "tz=Europe", "tz=../UTC", "tz=-25:00", "top=0", "percentiles=50", "of=" + "n" * 129]
)
def test_an_invalid_parameter_is_named(http, given):
    """With status 400."""
    answer = http.simulate_get(f"/v1/counts?{given}").json
    assert 400 == answer["status"]
    assert given.partition("=")[0] == answer["detail"].split()[0]


def test_a_day_of_a_time_zone_that_two_replies_share_is_one_step(virtual_scheduler):
    midnight_ms = BEGIN_MS - 3_600_000
    node = ScriptedNode(
        virtual_scheduler,
        Counted(steps=(StepCount(midnight_ms, 2, ()),), next=ids.first_id(BEGIN_MS + 1), node="n"),
        Counted(steps=(StepCount(midnight_ms, 3, ()),), next=None, node="n"),
    )

    answer, _ = counts.count(node, counts.parse({"step": "1d", "tz": "Europe/Berlin"}), Timing(), bool, clock=float)

    assert [step.messages for step in answer.counts] == [5]


def test_steps_beyond_a_response_are_left_whole_to_the_next_one_with_their_skipped_values(store, get, monkeypatch):
    monkeypatch.setattr(counts, "PAGE_MESSAGES", 2)
    store([{"n": "x"}, {"n": 1}, {"n": "y"}], every_ms=1_000)

    first = get("counts", step="1s", of="n")
    second = get("counts", step="1s", of="n", after=first["next"])

    assert [step["time"] for step in second["counts"]] == [ids.text_of_ms(BEGIN_MS + 2_000)]
    assert first["skipped"] == second["skipped"] == {"n": 1}


def test_messages_without_a_value_take_no_place_among_the_top_groups(store, get):
    store([{}] * 3 + [{"path": ""}] * 2 + [{"path": "/a"}])

    assert get("counts", by="@shape(path)", top=1)["counts"][0]["by"] == {"/a": 1}


def test_a_field_is_approximate_if_a_reply_that_left_names_out_lacks_it(virtual_scheduler):
    def reply(*names, **rest):
        return Surveyed(messages=1, fields=tuple((name, SentSummary(1, (("v", 1),))) for name in names), **rest)

    node = ScriptedNode(
        virtual_scheduler, reply("a", has_more=True, next=ids.first_id(9)), reply("a", "b", has_more=False, next=None)
    )
    _, request, top = field_listing.parse({})

    answer = field_listing.survey(node, request, top, Timing(), bool, clock=float)

    assert {field.name: field.approximate for field in answer.fields} == {"a": False, "b": True}
    assert answer.messages == 2
