"""`/v1/sources` notices wrong zones and divided services, and says what a remedy gives and whether it matters."""

import fnmatch
import json
import time
import tomllib
from datetime import datetime

import pytest

from common.formats.lines.catalog import builtins
from common.text.times import zone_of
from tests.support.sources import collect, listed, restarted, write_live

LAYOUTS = [
    "[%Y-%m-%d %H:%M:%S] production.INFO: order placed",
    '{"time":"%Y-%m-%d %H:%M:%S","level":"info","msg":"order placed"}',
    'time="%Y-%m-%d %H:%M:%S" level=info msg=placed',
    "%b %d %H:%M:%S a shop[7]: INFO order placed",
]


def lines_at(times_s, zone="UTC", layout=LAYOUTS[0]):
    return [datetime.fromtimestamp(time_s, zone_of(zone)).strftime(layout) for time_s in times_s]


def nextcloud_lines(*apps):
    record = json.loads(builtins()["nextcloud"].examples[0].text)
    return [json.dumps(record | {"app": app, "level": 3}) for app in apps]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("layout", "machine", "program"),
    [
        # The lines seem to be from the past.
        (LAYOUTS[0], "+01:00", "UTC"),
        (LAYOUTS[1], "Asia/Kolkata", "UTC"),
        (LAYOUTS[2], "-03:00", "-03:30"),
        (LAYOUTS[3], "+01:00", "UTC"),
        # They seem to be from the future.
        (LAYOUTS[0], "-05:00", "UTC"),
        (LAYOUTS[1], "UTC", "+05:45"),
        (LAYOUTS[2], "-05:00", "UTC"),
        (LAYOUTS[3], "UTC", "+05:45"),
    ],
)
def test_live_lines_in_another_zone_get_a_tz_that_mends_them(system, layout, machine, program):
    http = restarted(system)
    write_live(http, lines_at([time.time()] * 30, program, layout), machine, time.time())

    (source,) = listed(http)
    (table,) = tomllib.loads(source["remedy"]["collector_config"])["source"]

    assert "zone" == source["remedy"]["kind"]
    assert source["remedy"]["is_important"]
    assert 0 == source["time_share"]
    assert program == table["tz"]
    assert fnmatch.fnmatch("/srv/shop-2031-12-01.log", table["patterns"][0])
    assert "zone_shift" not in http.simulate_get("/v1/messages").text

    later_s = time.time() + 2
    write_live(http, lines_at([later_s], program, layout), table["tz"], later_s)
    (mended,) = listed(http)
    assert None is mended["remedy"]
    assert "time" not in mended["lacks"]


@pytest.mark.parametrize(
    ("ages_s", "file_age_s", "layout"),
    [
        pytest.param([3_600] * 5, None, LAYOUTS[0], id="backlog"),
        pytest.param([3_600] * 5, 3_600, LAYOUTS[0], id="outage"),
        pytest.param([7_200, 3_600, 3_600], 0, LAYOUTS[0], id="replay"),
        pytest.param([3_600], 0, LAYOUTS[0], id="one late line"),
        pytest.param([3_300] * 5, 0, LAYOUTS[0], id="wrong clock"),
        pytest.param([900] * 5, 0, LAYOUTS[0], id="no such zone"),
        pytest.param([3_600] * 5, 0, "%Y-%m-%dT%H:%M:%SZ INFO placed", id="past with offset"),
        pytest.param([-3_600] * 5, 0, "%Y-%m-%dT%H:%M:%SZ INFO placed", id="future with offset"),
    ],
)
def test_other_wrong_or_old_times_raise_no_alarm(system, ages_s, file_age_s, layout):
    http = restarted(system)
    now_s = time.time()
    lines = lines_at([now_s - age_s for age_s in ages_s], layout=layout)
    write_live(http, lines, "UTC", 0 if file_age_s is None else now_s - file_age_s)

    assert [None] == [source["remedy"] for source in listed(http)]


@pytest.mark.parametrize("layout", ["/srv/%Y-%m-%d/shop.log", "/srv/%Y/%m/%d.log", "/srv/%Y%m/%d.log"])
def test_a_remedy_also_covers_the_dated_folders_of_later_days(http, layout):
    write_live(http, lines_at([time.time()] * 3), "+01:00", time.time(), time.strftime(layout))

    (table,) = tomllib.loads(listed(http)[0]["remedy"]["collector_config"])["source"]

    assert fnmatch.fnmatch(time.strftime(layout, time.gmtime(2**32)), table["patterns"][0])


def test_future_times_are_noticed_without_the_collector(http):
    http.simulate_post("/v1/ingest", body="\n".join(lines_at([time.time()] * 3, "+09:30")))

    (source,) = listed(http)

    assert "?tz=+09:30" in source["remedy"]["advice"]
    assert "" == source["remedy"]["collector_config"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    "layout",
    ["T:812 {:>7} <general>:", "T:812 {} <general>:", "W:3 ({})", "[D] ~ {} ~", "C | 7 | {:.3} |", "trace:a1 ~ {} ~"],
)
def test_a_description_takes_the_real_level_and_shows_the_result(system, http, layout):
    levels = ["info"] * 8 + ["error"] * 2
    lines = [f"04/11/2025 08:00:0{n} {layout.format(level)} reel turned" for n, level in enumerate(levels)]
    collect(http, "player", lines)
    remedy = listed(http)[0]["remedy"]

    mended = restarted(system, remedy["config"])
    collect(mended, "player", lines, reading="2")

    assert {"error": 2, "info": 8} == remedy["levels"]
    assert remedy["is_important"]
    assert 2 == len(mended.simulate_get("/v1/messages", params={"q": "reading=2 level=error"}).json["messages"])


@pytest.mark.parametrize(("start", "last"), [("T:812", "reel stuck"), ("D", "reel ERROR: stuck")])
def test_a_source_without_a_safe_remedy_says_what_it_lacks(http, start, last):
    collect(http, "player", [f"2025-11-04 08:00:00 {start} {text}" for text in ["reel turned"] * 5 + [last]])

    (source,) = listed(http)

    assert None is source["remedy"]
    assert ["level"] == source["lacks"]


def test_a_single_entry_of_the_journal_and_our_own_reports_lack_nothing(http):
    entry = {"SYSLOG_IDENTIFIER": "exim4", "PRIORITY": "6", "_BOOT_ID": "a1", "MESSAGE": "Starting MTA: exim4."}
    http.simulate_post("/v1/ingest", json=entry | {"__REALTIME_TIMESTAMP": f"{int(time.time()) - 60}123456"})
    collect(http, "threefold-setup", ["hello"])

    assert [(None, [])] * 2 == [(source["remedy"], source["lacks"]) for source in listed(http)]


def test_logins_need_no_remedy_and_more_fields_are_optional(system):
    http = restarted(system)
    entry = {"SYSLOG_IDENTIFIER": "(systemd)", "PRIORITY": "6"}
    entry["MESSAGE"] = "pam_unix(systemd-user:session): session opened for user dev(uid=1000) by (uid=0)"
    for second in range(3):
        http.simulate_post("/v1/ingest", json=entry | {"__REALTIME_TIMESTAMP": f"176224320{second}000000"})
    collect(http, "db", ["2025-11-04 08:00:00.000 UTC [147] LOG:  duration: 1.5 ms  statement: SELECT 1"])

    logins, database = listed(http)

    assert None is logins["remedy"]
    assert not database["remedy"]["is_important"]


@pytest.mark.parametrize(
    ("lines", "name", "is_important"),
    [
        (nextcloud_lines("core", "files", "no app in context"), "nextcloud", True),
        ([json.dumps({"app": app, "level": "error", "msg": "locked"}) for app in "abc"], "cloud", False),
    ],
)
def test_the_parts_of_a_program_get_one_remedy_that_names_it(http, lines, name, is_important):
    collect(http, "cloud", lines)
    (remedy,) = filter(None, (source["remedy"] for source in listed(http)))
    (table,) = tomllib.loads(remedy["collector_config"])["source"]

    collect(http, "cloud", lines, **table["fields"])

    assert is_important == remedy["is_important"]
    assert 3 == len(http.simulate_get("/v1/messages", params={"q": f"@service={name} app=*"}).json["messages"])
    assert not any(source["remedy"] for source in listed(http))


@pytest.mark.parametrize("folder", ["nextcloud", "data"])
@pytest.mark.parametrize("term", ["@service=nextcloud", 'service="Nextcloud"'])
def test_a_search_for_such_a_program_gets_a_suggestion_that_finds_its_lines(http, folder, term):
    collect(http, folder, nextcloud_lines("core", "files"))
    collect(http, "shop", ["ERROR declined"], "/var/log/b.log")

    answer = http.simulate_get("/v1/messages", params={"q": f"{term} level>=error"}).json

    assert [] == answer["messages"]
    assert not answer.get("run_suggestion")
    assert 2 == len(http.simulate_get("/v1/messages", params={"q": answer["suggestion"]}).json["messages"])


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("service", "log"),
    [("laravel", "storage/logs/laravel.log"), ("laravel", "storage/logs/laravel-{}.log"), ("prod", "var/log/prod.log")],
)
def test_sites_that_share_a_service_each_get_a_source_that_names_them(system, service, log):
    http = restarted(system)
    line = "[%Y-%m-%d %H:%M:%S+00:00] production.ERROR: no database [] []"
    for age_s, day in ((20, "2026-11-03"), (10, "2026-11-04")):
        for site in ("demo", "shop"):
            lines = lines_at([time.time() - age_s], "UTC", line)
            collect(http, service, lines, f"/var/www/{site}/{log.format(day)}")
    remedies = [source["remedy"] for source in listed(http) if source["remedy"]]
    tables = [tomllib.loads(remedy["collector_config"])["source"][0] for remedy in remedies]

    for table in tables:
        path = f"/var/www/{table['fields']['service']}/{log.format('2026-11-05')}"
        assert fnmatch.fnmatch(path, table["patterns"][0])
        collect(http, service, lines_at([time.time()], "UTC", line), path, **table["fields"])

    assert [True, True] == [remedy["is_important"] for remedy in remedies]
    errors = http.simulate_get("/v1/table", params={"q": "level=error channel=* | stats count() by @service"}).json
    assert {service: 4, "demo": 1, "shop": 1} == dict(errors["rows"])
    assert not any(source["remedy"] for source in listed(http))


def test_the_name_of_a_single_site_is_optional(system):
    http = restarted(system)
    collect(http, "laravel", lines_at([time.time()], "UTC", LAYOUTS[0]), "/var/www/shop/storage/logs/laravel.log")
    (source,) = listed(http)
    assert ("service", False) == (source["remedy"]["kind"], source["remedy"]["is_important"])


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("service", "paths", "names"),
    [
        ("app", ["/srv/bakery/runtime/logs/app.log", "/srv/florist/runtime/logs/app.log"], ["bakery", "florist"]),
        ("worker", ["/opt/mail/log/worker.log", "/opt/till/log/worker.log"], ["mail-worker", "till-worker"]),
        ("shop", ["/home/ann/shop/logs/error.log", "/home/bob/shop/logs/error.log"], ["ann-shop", "bob-shop"]),
        ("app", ["/home/a/shop/runtime/logs/app.log", "/home/b/shop/runtime/logs/app.log"], ["a-shop", "b-shop"]),
        ("apps", ["/var/log/apps/mail.log", "/var/log/apps/till.log"], ["mail-apps", "till-apps"]),
        ("nginx", ["/var/log/nginx/access.log", "/var/log/nginx/shop/error.log"], []),
        ("shop", ["/srv/shop/log/error.log", "/srv/shop/releases/f3a/log/out.log"], []),
        ("job", ["/srv/shop/2026-11-03/job.log", "/srv/shop/2026-11-04/job.log"], []),
    ],
)
def test_unrelated_logs_with_one_guessed_service_get_different_names(system, service, paths, names):
    http = restarted(system)
    for path in paths:
        collect(http, service, lines_at([time.time() - 10], "UTC", LAYOUTS[0]), path)

    remedies = [source["remedy"] for source in listed(http) if source["remedy"]]
    tables = [tomllib.loads(remedy["collector_config"])["source"][0] for remedy in remedies]
    assert names == sorted(table["fields"]["service"] for table in tables)
    assert all(remedy["is_important"] for remedy in remedies)

    for table in tables:
        collect(http, service, lines_at([time.time()], "UTC", LAYOUTS[0]), *table["patterns"], **table["fields"])
    assert not any(source["remedy"] for source in listed(http))


def test_a_proposed_source_keeps_the_topic_and_the_service(system):
    http = system.http(topics=["audit"])
    lines = lines_at([time.time()] * 30)
    write_live(http, lines, "+01:00", time.time(), topic="audit", **{"field.service": "till"})

    (source,) = listed(http)
    (table,) = tomllib.loads(source["remedy"]["collector_config"])["source"]

    assert "audit" == table["topic"]
    assert {"service": "till"} == table["fields"]
