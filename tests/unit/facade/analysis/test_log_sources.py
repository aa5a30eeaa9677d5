"""`/v1/sources`: how each source is read, and remedies that work when they are pasted."""

import json
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from common.formats.lines.catalog import builtins
from facade.analysis.log_sources import handler as route
from tests.support.filtering import collect_body
from tests.support.sources import collect, listed, restarted

POSTGRESQL = [f"2025-11-04 08:00:0{n}.000 UTC [147] LOG:  duration: {n}.5 ms  statement: SELECT 1" for n in range(5)]
GITEA = [f"2025/11/04 08:00:0{n} cmd/web.go:7:listen() [E] the port is in use" for n in range(5)]
SHOP = [f"04/11/2025 08:00:0{n} | {level} | ann | card declined" for n, level in enumerate("EIIWI")]
ACCESS = [f'192.0.2.7 - - [04/Nov/2025:08:00:0{n} +0000] "GET / HTTP/1.1" 200 5 "-" "curl"' for n in range(5)]


def test_each_file_and_container_of_a_service_is_listed_with_its_lines(http):
    collect(http, "web", ACCESS, "/var/log/access.log")
    collect(http, "web", ["starting", "2025-11-04T08:00:00Z ERROR full"], "/var/log/error.log")
    for fields in ({"container_name": "web-1"}, {"filename": "views.py"}, {}):
        http.simulate_post("/v1/messages", json={"msg": "hello", "fields": {"service": "web", **fields}})
    http.simulate_post("/v1/messages", json={"msg": "nameless"})

    sources = listed(http)

    names = ("service", "file", "container", "lines", "format", "level_share", "time_share", "remedy")
    assert ("web", "/var/log/access.log", None, 5, "access", 0, 1, None) == tuple(map(sources[0].get, names))
    assert "2025-11-04T08:00:04.000Z" == sources[0]["last_seen"]
    assert {("/var/log/error.log", None, 2, 0.5), (None, None, 2, 0), (None, "web-1", 1, 0), (None, None, 1, 0)} == {
        (source["file"], source["container"], source["lines"], source["level_share"]) for source in sources[1:]
    }
    for source in sources:
        found = http.simulate_get("/v1/messages", params={"q": source["query"]}).json["messages"]
        assert source["lines"] == source["sampled"] == len(found)


@pytest.mark.parametrize(
    ("lines", "level_share", "time_share"),
    [
        ([json.dumps({"time": "2025-11-04T08:00:00Z", "level": "info", "msg": "paid"})] * 5, 1, 1),
        ([json.dumps({"ts": 1_762_243_200.5, "msg": "paid", "order": n}) for n in range(5)], 0, 1),
        ([f"ts=2025-11-04T08:00:0{n}Z msg=paid order={n}" for n in range(5)], 0, 1),
        (ACCESS, 0, 1),
        (['192.0.2.7 "GET /cart HTTP/1.1" took 5'], 0, 0),
        (["Address change detected. Old: db/192.0.2.7:7768 New: db:5269"], 0, 0),
        (["2025-11-04 08:00:00 INFO paid"] * 5, 1, 1),
        (["hello", "thanks", "2025-11-04 08:00:00 paid", "2025-11-04 08:00:01 paid"], 0, 0.5),
        (["I am here", "retry after error 7", "done"], 0, 0),
        ([json.dumps({"level": "info", "msg": "paid"})] * 5, 1, 0),
    ],
)
def test_a_source_for_which_nothing_better_exists_has_no_remedy(http, lines, level_share, time_share):
    collect(http, "shop", lines)

    (source,) = listed(http)

    assert (level_share, time_share, None) == (source["level_share"], source["time_share"], source["remedy"])


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("service", "lines", "kind", "name"),
    [
        ("db", POSTGRESQL, "format", "postgresql"),
        ("git", GITEA, "format", "gitea"),
        ("shop", SHOP, "description", "shop"),
        ("shop", [f"Tue Nov  4 08:00:0{n} 2025 E failed" for n in range(5)], "description", "shop"),
        ("redis", SHOP, "description", "redis-2"),
        ('a"*[b]\\ \u202e\n[storage]', SHOP, "description", "a-b-storage"),
        ("shop", [f"W [main] 2025-11-04T08:00:0{n}Z: slow" for n in range(5)], "description", "shop"),
        ("shop", [f"[25.11.24 8:00:0{n}:120 PM] (E) <7> failed" for n in range(5)], "description", "shop"),
        ("shop", [f"2025-11-04 08:00:0{n}\tworker-{n}\tI\tdone" for n in range(5)], "description", "shop"),
    ],
)
def test_a_remedy_mends_new_lines_and_then_goes_away(system, http, service, lines, kind, name):
    collect(http, service, lines)
    (source,) = listed(http)
    remedy = source["remedy"]

    assert (kind, name) == (remedy["kind"], remedy["format"])
    assert remedy["example"] in lines
    assert f"{source['query']} | format {name}" == remedy["query"]

    mended = restarted(system, remedy["config"])
    table = mended.simulate_get("/v1/table", params={"q": f"{remedy['query']} | stats count() if (level=*)"}).json
    assert [[len(lines)]] == table["rows"]
    assert 1 == listed(mended, q=f"> {remedy['query']}")[0]["level_share"]

    collect(mended, service, lines, "/var/log/b.log")
    older, newer = sorted(listed(mended), key=lambda source: source["file"])

    assert (name, None, remedy["query"]) == (older["format"], older["remedy"], older["older_query"])
    assert (name, None, "") == (newer["format"], newer["remedy"], newer["older_query"])
    assert (1, 1) == (newer["level_share"], newer["time_share"])


@pytest.mark.slow
def test_only_wrong_times_or_boundaries_need_the_file_again(system, http):
    collect(http, "shop", SHOP, "/logs/it's [1].log")
    collect(http, "git", GITEA)

    git, shop = listed(http)

    assert "" == git["remedy"]["command"]
    words = ["threefold", "collect", "--once", "--again", "/logs/it's [[]1].log*", "--field", "reading=2"]
    assert words == shlex.split(shop["remedy"]["command"])
    assert "Check the order" in shop["remedy"]["advice"]
    assert shop["remedy"]["command"] == listed(restarted(system, shop["remedy"]["config"]))[1]["older_command"]


@pytest.mark.slow
@pytest.mark.parametrize("lines", [SHOP, [json.dumps({"level": "info", "msg": "paid", "order": n}) for n in range(5)]])
def test_the_last_change_of_a_file_is_no_time_of_its_lines(system, lines):
    http = restarted(system)
    fields = {"collector.service": "shop", "collector.host": "a", "log.file.path": "/a.log"}
    data = "".join(f"{line}\n" for line in lines).encode()
    body = collect_body(data, fields=fields, backlog=len(data), changed_ns=1_762_300_123_456_789_000)
    http.simulate_post("/v1/collect", json=body)

    (source,) = listed(http)

    assert "2025-11-04T23:48:43.456Z" == source["last_seen"]
    assert 0 == source["time_share"]
    if remedy := source["remedy"]:
        (mended,) = listed(restarted(system, remedy["config"]))
        assert 0 == mended["time_share"]
        assert "--again" in mended["older_command"]
    assert (lines == SHOP) == bool(remedy)


@pytest.mark.slow
def test_the_command_for_wrong_boundaries_stays_after_the_remedy_is_pasted(system, http):
    prefix = "2025-11-04 08:00:09.000 UTC [147] "
    collect(http, "db", [*POSTGRESQL, f"{prefix}ERROR:  syntax error", f"{prefix}STATEMENT:  SELEC 1"])
    collect(http, "db-2", POSTGRESQL)
    split, _ = listed(http)

    older_split, older_whole = listed(restarted(system, split["remedy"]["config"]))

    assert "--again" in older_split["older_command"]
    assert "" == older_whole["older_command"]


def test_a_description_says_that_it_has_found_no_time(http):
    collect(http, "shop", SHOP)
    collect(http, "till", [f"04.11.25 8h00m0{n} ~ I ~ booked" for n in range(5)])

    assert [False, True] == ["no time" in source["remedy"]["advice"] for source in listed(http)]


def test_all_remedies_make_one_valid_configuration(system, http):
    collect(http, "db", POSTGRESQL)
    collect(http, "db", SHOP[:4], "/var/log/b.log")
    collect(http, "replica", POSTGRESQL)

    mended = restarted(system, *(source["remedy"]["config"] for source in listed(http)))
    db, other_file, replica = listed(mended)

    assert (None, None) == (db["remedy"], replica["remedy"])
    assert "--format db" in other_file["remedy"]["advice"]

    collect(mended, "db", SHOP, "/var/log/b.log", parse="db")
    assert [None] * 3 == [source["remedy"] for source in listed(mended)]


def test_many_files_hide_no_service_and_omissions_are_named(http, store, monkeypatch):
    store([{"service": "jobs", "log.file.path": f"/{n % 20}.log"} for n in range(40)] + [{"service": "rare"}])
    monkeypatch.setattr(route, "SAMPLES_S", 0)

    answer = http.simulate_get("/v1/sources?top=3").json

    assert ["jobs", "jobs", "rare"] == [source["service"] for source in answer["sources"]]
    assert answer["more_sources"]
    assert "18" in answer["notes"][0]
    assert "not sampled" in answer["notes"][1]


def test_a_query_and_a_range_select_the_lines(http):
    collect(http, "db", POSTGRESQL)
    collect(http, "web", ACCESS)

    (source,) = listed(http, q="@service=db", to="2025-11-04T08:00:02Z")

    assert (2, 2) == (source["lines"], source["sampled"])
    assert [] == listed(http, q="nothing")
    assert 400 == http.simulate_get("/v1/sources?limit=1").status_code


@pytest.mark.slow
def test_a_topic_narrows_the_counts_and_the_samples(system):
    http = system.http(topics=["audit"])
    http.simulate_post("/v1/ingest?topic=audit&field.service=shop", body="\n".join(SHOP))
    http.simulate_post("/v1/ingest?field.service=shop", body="hello")

    (source,) = listed(http, topic="default")

    assert (1, 1, None) == (source["lines"], source["sampled"], source["remedy"])
    assert listed(http, topic="audit")[0]["remedy"]


@pytest.mark.parametrize("name", ["dpkg", "apt", "mysql-slow"])
def test_newer_formats_and_those_for_several_lines_are_found_too(system, http, name):
    collect(http, "mine", builtins()[name].examples[0].text.split("\n"))

    (source,) = listed(http)
    (mended,) = listed(restarted(system, source["remedy"]["config"]))

    assert (name, None) == (source["remedy"]["format"], mended["remedy"])
    assert (source["lines"] > 1) == bool(source["remedy"]["command"])


def test_times_that_were_read_count_although_they_lie_within_one_millisecond(system):
    http = restarted(system)
    second = datetime.now(UTC) - timedelta(minutes=2)  # The ids of such late records can pass for those of arrivals.
    collect(http, "shop", [f"I, [{second:%Y-%m-%dT%H:%M:%S}.123{n}17 #7]  INFO -- : paid" for n in range(4)])

    (source,) = listed(http)

    assert 1 == source["time_share"]


@pytest.mark.parametrize(
    "line",
    [
        "01/05/2025 08:00:01 | E | ann | card declined",
        "25/01/2025 08:00:01 | E | ann | card declined",
        "01/25/2025 08:00:01 | E | ann | card declined",
        "01/05 08:00:01 PM | E | ann | card declined",
        '{"at":"01/05/2025 08:00:01","level":"info","msg":"paid"}',
    ],
)
def test_a_layout_that_could_swap_day_and_month_always_has_a_warning(http, line):
    collect(http, "shop", [line] * 5)

    (source,) = listed(http)

    assert "Check the order" in source["remedy"]["advice"]
    assert "[storage]" not in source["remedy"]["config"]


def job_lines(numbers, words=("info", "error", "warning")):
    return [f"<20251104-08{n // 60:02}{n % 60:02}> ~{words[n % len(words)]}~ job {n} step done" for n in numbers]


def test_a_mended_log_is_not_judged_by_the_lines_before_its_format(system, http):
    """The earlier lines got the time of their arrival, so they are still the newest."""
    collect(http, "jobs", job_lines(range(80)))
    mended = restarted(system, listed(http)[0]["remedy"]["config"])
    collect(mended, "jobs", job_lines(range(80, 100)))

    (source,) = listed(mended)

    assert (None, [], 1) == (source["remedy"], source["lacks"], source["time_share"])
    assert "--again" in source["older_command"]

    collect(mended, "jobs", job_lines([100], words=["doomed"]))
    advice = listed(mended)[0]["remedy"]["advice"]
    assert "doomed" in advice
    assert "warning" not in advice


@pytest.mark.parametrize(("dated", "undated"), [(340, 60), (60, 340), (51, 9)])
def test_misdated_lines_do_not_skew_the_share_with_a_time(http, dated, undated):
    lines = [f"2025-11-04 08:{n // 60:02}:{n % 60:02} INFO paid" for n in range(dated)]
    collect(http, "shop", [*lines, *(f"INFO call {n} has ended" for n in range(undated))])

    assert pytest.approx(dated / (dated + undated), abs=0.05) == listed(http)[0]["time_share"]
