"""A service's new release is listed once by `/v1/releases`, and in ranked Changes below the errors that it brought."""

import msgspec
import pytest

from common.alerts import daily_digest_rows
from common.analysis.changes.report_schema import ChangeReport
from tests.support.changes import DAY, lines, moment
from tests.support.facades.change_requests import BEFORE, END, answer, store


def runs(release, start, end=END, service="shop", every=60, **fields):
    return lines(service, "served", range(start, end, every), release=release, **fields)


def listed(http, since=0, until=END, **params):
    response = http.simulate_get("/v1/releases", params={"from": moment(since), "to": moment(until), **params})
    assert response.status_code == 200, response.text
    return [(one["service"], one["release"], one["time"]) for one in response.json["releases"]]


NEW = [("shop", "1.10", moment(100))]
HISTORIES = {
    "a deployment": ([runs("1.1", BEFORE, 100), runs("1.10", 100)], NEW),
    "replicas that alternate": ([runs("1.9", BEFORE, 400), runs("1.10", 100)], NEW),
    "a rollback": ([runs("1.9", BEFORE, 100), runs("1.10", 100, 200), runs("1.9", 200)], NEW),
    "a later rollback": ([runs("1.9", -3 * DAY, -3 * DAY + 1), runs("1.10", BEFORE, 100), runs("1.9", 100)], []),
    "a job that ran days ago": ([runs("1.9", -3 * DAY, -3 * DAY + 1), runs("1.10", 100)], NEW),
    "no change": ([runs("1.9", BEFORE)], []),
    "the first release": ([lines("shop", "served", [BEFORE]), runs("1.10", 100)], []),
    "another service's release": ([runs("1.9", BEFORE, service="cart"), runs("1.10", 100)], []),
    "from staging to production": (
        [runs("1.10", BEFORE, env="staging"), runs("1.9", BEFORE, 100, env="prod"), runs("1.10", 100, env="prod")],
        NEW,
    ),
    "hundreds of values": (
        [runs("1.9", BEFORE), runs("1.10", 100), *(runs(f"7.{n}", n, n + 1, "docs") for n in range(300))],
        NEW,
    ),
    "a dozen values in minutes": ([runs(f"7.{n}", n, n + 1) for n in range(13)], []),
    "few of many values": ([runs(f"7.{n + 50}", n, n + 1) for n in range(-20, 3)], []),
}


@pytest.mark.parametrize("history", HISTORIES)
def test_only_the_first_line_of_a_release_that_replaces_another_counts(http, history):
    groups, expected = HISTORIES[history]
    store(http, *groups)
    assert expected == listed(http)


@pytest.mark.slow
def test_a_long_range_lists_its_latest_releases_and_says_that_there_are_more(http):
    store(http, *(runs(f"1.{day}", day * DAY, day * DAY + 1) for day in range(-150, 0)))
    response = http.simulate_get("/v1/releases", params={"from": moment(-200 * DAY), "to": moment(0)}).json

    assert [f"1.{day}" for day in range(-100, 0)] == [release["release"] for release in response["releases"]]
    assert "too many" in response["notes"][0]


def test_the_first_releases_of_many_services_are_not_examined_one_by_one(http):
    store(http, *(runs("1.9", 10, 11, f"app{number}") for number in range(150)), runs("1.9", 0, 100), runs("1.10", 100))
    response = http.simulate_get("/v1/releases", params={"from": moment(0), "to": moment(END)}).json

    assert ["1.10"] == [release["release"] for release in response["releases"]]
    assert [] == response["notes"]  # At most 100 are examined, and a note would say so.


def test_one_hectic_hour_does_not_hide_the_releases_of_a_month(http):
    times = [*range(-30 * DAY, 0, DAY), *range(0, 12 * 30, 30)]
    store(http, *(runs(f"1.{time}", time, time + 1) for time in times))

    assert len(times) - 1 == len(listed(http, since=-30 * DAY))


def test_a_search_chooses_services_and_environments_but_does_not_move_a_release(http):
    for place in ({"env": "prod"}, {"env": "staging"}, {"service": "cart", "env": "prod"}):
        store(http, runs("1.9", BEFORE, 100, **place), runs("1.10", 100, **place))
    store(http, lines("shop", "broken", [300], level="error", env="prod", release="1.10"))

    assert 3 == len(listed(http))
    assert NEW == listed(http, q="level>=error")
    assert 3 == http.simulate_get("/v1/releases", params={"from": moment(0), "q": "nothing"}).json["others"]


def deploy_a_bug(http):
    name = '2.0 "<b>\\'
    store(
        http,
        runs("1.9", BEFORE, 400, env="prod"),
        runs(name, 100, env="prod"),
        lines("shop", "no column discount", range(120, 400, 20), level="error", env="prod", release=name),
        lines("shop", "the cache is corrupt", range(300, 400, 30), level="error", env="prod", release="1.9"),
        runs("4.0", BEFORE, 200, service="cart"),
        runs("4.1", 200, 300, service="cart"),
        runs("4.2", 300, service="cart"),
    )
    return name


def test_ranked_changes_list_a_release_below_the_error_that_began_with_it(http):
    name = deploy_a_bug(http)

    report = answer(http)

    rows = report["changes"]
    titles = [row["title"] for row in rows]
    release = rows[titles.index("no column discount") + 1]
    assert ("release", f"{name} in prod", False) == (release["finding"], release["title"], release["important"])
    assert "1 error began with it; replaces 1.9" == release["summary"]
    assert release["messages"] == len(
        http.simulate_get("/v1/messages", params={"q": release["query"]}).json["messages"]
    )
    assert ("4.2", 1) == (titles[-1], report["left_out"])
    assert release["title"] in [
        row.title for row in daily_digest_rows.chosen_rows(msgspec.convert(report, ChangeReport))
    ]


def test_a_release_alone_sends_no_digest(http):
    store(http, runs("1.9", BEFORE, 100), runs("1.10", 100))
    report = msgspec.convert(answer(http), ChangeReport)
    assert (["release"], []) == ([row.finding for row in report.changes], daily_digest_rows.chosen_rows(report))


def test_a_release_does_not_make_a_known_error_a_change(http):
    def failures(release, start):
        return lines("shop", "no column discount", range(start, start + 100, 20), level="error", release=release)

    store(http, runs("1.9", BEFORE, 100), failures("1.9", -300), runs("1.10", 100), failures("1.10", 120))

    assert ["release"] == [row["finding"] for row in answer(http)["changes"]]
