"""Entries stay whole wherever a write or a request ends, and get the fields of their source."""

import base64
import gzip
import json
import os
import random
import sqlite3
import textwrap
import time
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from common.config import Limits
from facade.ingest.encoding.message_maker import MessageMaker
from scripts.client import RefusedError
from scripts.collector.fields_from_path import fields_of
from scripts.collector.source_interface import SERVICE
from scripts.collector.state import State, StateError
from tests.support.selection.cases import quick_only

TIME = "2025-11-24T08:00:00Z"
PYTHON = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n    g()\nValueError: Grüße'
JAVA = "java.lang.IllegalStateException: no\nsecond line" + "\n\tat a.B.c(B.java:1)" * 12
DATED = [f"{TIME} INFO up", f"{TIME} ERROR failed\n{PYTHON}", f"{TIME} INFO query\nSELECT 1\n\nFROM t", f"{TIME} end"]
UNDATED = ["up", PYTHON, "INFO next", "up again", JAVA, "INFO end"]
DOTNET = [
    "info: Shop Cart[14]\n      up",
    "fail: Shop.Cart[13]\n      no\n      System.Exception: no\n         at A.B()",
]
OLD_ROW = "2019-03-01 10:00:00 | order 7"
LONG = "x" * 16_383 + " "


def docker(*texts, stream="stdout"):
    values = ({"log": text, "stream": stream, "time": TIME} for text in texts)
    return "".join(json.dumps(value, separators=(",", ":")) + "\n" for value in values)


SAMPLES = {
    "dated": ("\n".join([*DATED, ""]), DATED),
    "undated": ("\n".join([*UNDATED, ""]), UNDATED),
    "csv": (
        f'time,level,message\n{TIME},info,a\n{TIME},error,"b\nc, d\ne"\n{TIME},info,f\n{TIME},info,g\n',
        ["a", "b\nc, d\ne", "f", "g"],
    ),
    "dotnet": ("\n".join([*DOTNET, ""]), DOTNET),
    **{
        f"dotnet {name}": ("\n".join([*entries, ""]), entries)
        for name, prefix in (("compose", "api-1  | "), ("syslog", "Nov 24 08:00:00 box api[7]: "))
        for entries in [
            [textwrap.indent(entry, prefix) for entry in (DOTNET[0], DOTNET[1] + "\n         at C.D()" * 17)]
        ]
    },
    "docker": (
        docker("a\n", LONG) + docker("b\n", "c\n", stream="stderr") + docker(LONG, *f"z\n{PYTHON}\n".splitlines(True)),
        ["a", "b", "c", f"{LONG}{LONG}z", PYTHON],
    ),
}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("encoding", "newline"),
    [
        ("utf-8", "\n"),
        *(pytest.param(name, "\r\n", marks=pytest.mark.slow) for name in ("utf-8-sig", "utf-16", "cp1252")),
    ],
)
@pytest.mark.parametrize("sample", quick_only(SAMPLES.keys() - {"dotnet compose"}, SAMPLES))
def test_entries_stay_whole(machine, sample, encoding, newline):
    text, expected = SAMPLES[sample]
    data, chance = text.replace("\n", newline).encode(encoding), random.Random(1)
    machine.start()
    machine.write("")
    machine.delivery.poll()  # an entry would end with the backlog
    while data:
        size = chance.randint(1, max(30, len(data) // 5))
        machine.write(data[:size])
        data = data[size:]
        machine.run(1, 0.5)
    machine.run()

    assert sorted(expected) == machine.texts()


@pytest.mark.slow
@pytest.mark.parametrize("compress", [bytes, gzip.compress])
def test_requests_shrink_to_the_limit_of_the_facade(machine, compress):
    machine.http = machine.system.http(maker=MessageMaker(Limits(batch_bytes=4_000)))
    machine.write(compress(SAMPLES["dated"][0].encode() * 30))
    machine.start()
    machine.run()

    assert sorted(DATED * 30) == machine.texts()


@pytest.mark.sampled
@pytest.mark.parametrize("line", [f"{TIME} INFO up", f'{{"time":"{TIME}","msg":"up"}}', f"time={TIME} msg=up"])
def test_a_crash_long_after_the_last_line_is_one_record(machine, line):
    crash = "panic: boom\n\ngoroutine 1 [running]:\nmain.main()\n\t/src/main.go:9 +0x1d\nexit status 2"
    machine.start()
    for text in (line, crash):
        machine.write(f"{text}\n")
        machine.run(3, 0.5)

    assert [crash] == machine.texts("-up")


@pytest.mark.slow
def test_a_request_of_several_parts_is_stored_once_and_names_its_rejections(machine):
    machine.http = machine.system.http(maker=MessageMaker(retention_days=1))
    machine.write("same\n" * 2_500, "a.log")
    machine.write('{"msg":"old","time":"2020-01-01T00:00:00Z"}\n' + '{"msg":"same"}\n' * 1_100, "b.log")
    machine.start()
    for machine.fault in ("lost answer", None):
        machine.run(2)

    (loss,) = machine.losses()
    assert ["same"] * 3_600 == machine.texts()
    assert "b.log" in loss


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "reports"), [("outage", 0), ("lost answer", 1)])
def test_only_a_request_that_may_be_stored_can_outlive_its_key(machine, fault, reports):
    machine.write('{"msg":"a"}\n')
    machine.start()
    for machine.fault in (fault, None):
        machine.run(2, 86_400)

    assert ["a"] == machine.texts()
    assert reports == len(machine.doubts())


def test_an_unfinished_line_waits_for_minutes(machine):
    machine.write("a\nb")
    machine.start()
    machine.run()
    assert ["a"] == machine.texts()
    machine.write("c")
    machine.run(2, 300)
    assert ["a", "bc"] == machine.texts()


@pytest.mark.slow
@pytest.mark.parametrize("start", ["", '{"msg":"'])
def test_a_giant_line_keeps_all_its_words(machine, start):
    text = f"before\n{start}{' '.join(f'wört{number}' for number in range(110_000))}\nafter\n"
    machine.write(text)
    machine.start()
    machine.run()

    assert sorted(text.split()) == sorted(" ".join(machine.texts()).split())


@pytest.mark.slow
def test_a_rejected_line_is_reported_and_blocks_nothing(machine):
    machine.http = machine.system.http(maker=MessageMaker(retention_days=1))
    machine.write("a\n", "a.log")
    machine.write('{"msg":"old","time":"2020-01-01T00:00:00Z"}\n{"msg":"b"}\n', "b.log")
    machine.start()
    machine.run()

    (loss,) = machine.losses()
    assert ["a", "b"] == machine.texts()
    assert "b.log" in loss
    assert "retention" in loss


@pytest.mark.slow
def test_a_replay_needs_neither_the_file_nor_the_same_options_or_limits(machine):
    path = machine.write('{"msg":"a","x":1,"y":2}\n')
    machine.start(field=["env=old"])
    machine.fault = "lost answer"
    machine.run()
    path.unlink()
    machine.fault, machine.http = None, machine.system.http(maker=MessageMaker(Limits(fields=2)))
    machine.start("other", field=["env=new"], tz="Asia/Tokyo")
    machine.run()

    assert ["a"] == machine.texts("env=old") == machine.texts("-lost")
    assert machine.delivery.is_drained()


def test_a_saved_request_with_a_wrong_option_takes_the_corrected_one(machine):
    machine.write("a\n")
    machine.start(topic="typo")
    with pytest.raises(RefusedError):
        machine.run()
    machine.start()
    machine.run()

    assert ["a"] == machine.texts()


def test_a_state_has_one_collector(machine):
    machine.start()
    machine.run(1)
    machine.start()
    with pytest.raises(StateError, match="another collector"):
        State(machine.state.folder, lock_s=0)


@pytest.mark.slow
def test_a_line_names_its_service_and_host_before_its_file_does(machine):
    machine.write('plain\n{"msg":"json","service":"billing"}\nNov 24 08:00:00 db-1 cron[1]: ran\n', "shop.log")
    machine.write(docker("hello\n"), "containers/ab12/ab12-json.log")
    machine.write('{"Name":"/web","Config":{"Image":"nginx","Labels":null}}', "containers/ab12/config.v2.json")
    machine.start(docker_dir=str(machine.logs))
    machine.run()

    for query in ("plain @service=shop @host=*", "@service=billing", "@service=cron @host=db-1", "hello @service=web"):
        assert 1 == len(machine.texts(query)), query


@pytest.mark.parametrize(
    ("path", "service"),
    [
        ("/var/log/nginx/example.org.log", "nginx"),
        ("/var/log/dpkg.log.1", "dpkg"),
        ("/srv/shop/log/production.log", "shop"),
        ("/opt/nginx/logs/access-2026-11-24.log", "nginx"),
        ("/var/log/pods/prod_web-1_0a1b/proxy/0.log", "proxy"),
    ],
)
def test_the_service_of_a_path(path, service):
    assert service == fields_of(path)[SERVICE]


def with_retention(machine):
    machine.http = machine.system.http(maker=MessageMaker(retention_days=30))


@pytest.mark.slow
@pytest.mark.parametrize("before", [None, "", f"{OLD_ROW}1\n"], ids=["new file", "empty file", "old file"])
def test_a_line_that_was_seen_arriving_is_stored_now_and_keeps_an_old_time(machine, before):
    """Only the backlog is history, even if both are in one request, after a restart, or with a lost answer."""
    with_retention(machine)
    if before is not None:
        machine.write(before)
    machine.start()
    machine.fault = "outage"
    machine.run(1, 0.1)
    time.sleep(0.02)  # the clock of files is coarse
    machine.write(f'{OLD_ROW}\nERROR upload failed\n{{"msg":"updated","created":1500000000}}\n')
    machine.fault = "lost answer"
    machine.run()
    machine.fault = None
    machine.start()
    machine.run()

    messages = machine.messages()
    assert [OLD_ROW, "ERROR upload failed", "updated"] == [message["msg"] for message in messages]
    assert ["2019-03-01T10:00:00Z", None, None] == [message["fields"].get("time") for message in messages]
    assert 1_500_000_000 == messages[2]["fields"]["created"]
    assert bool(before) == bool(machine.losses())


@pytest.mark.slow
def test_the_history_in_a_backlog_ends_with_its_last_old_line_before_a_recent_one(machine):
    with_retention(machine)
    kept = ["ERROR in doubt", f"{datetime.now(UTC).isoformat()} INFO up", f"{OLD_ROW}3", "ERROR upload failed"]
    machine.write("\n".join([f"{OLD_ROW}1", "ERROR long ago", f"{OLD_ROW}2", *kept, ""]))
    machine.start()
    machine.run()

    assert sorted(kept) == machine.texts()
    assert "rejected 3" in machine.losses()[0]


@pytest.mark.slow
def test_no_history_follows_a_recent_line_in_later_chunks_or_runs(machine):
    machine.http = machine.system.http(maker=MessageMaker(Limits(batch_bytes=4_000), retention_days=30))
    machine.write(f"{datetime.now(UTC).isoformat()} INFO up\n" + f"{OLD_ROW}\n" * 200)
    for _ in range(12):
        machine.start()
        machine.run(1)
    machine.run()

    assert 201 == len(machine.texts())
    assert [] == machine.losses()


@pytest.mark.slow
def test_without_retention_only_history_and_the_lines_of_an_outage_keep_an_old_time(machine):
    """A limit on the size would remove the others first."""
    last_week = f"{datetime.now(UTC) - timedelta(days=7):%Y-%m-%dT%H:%M:%S}"
    machine.write(f"{OLD_ROW} history\nERROR history\n{OLD_ROW}\n")
    machine.start()
    machine.run()
    machine.write(f"{OLD_ROW} new\nERROR new\n{last_week}Z INFO delayed\n")
    machine.run()

    assert ["2019", "2019"] == [message["time"][:4] for message in machine.messages("history")]
    assert [last_week] == [message["time"][:19] for message in machine.messages("delayed")]
    assert [True, True] == [message["time"] > last_week for message in machine.messages("new")]


def days_ago(days):
    return datetime.now(UTC) - timedelta(days=days)


@pytest.mark.slow
def test_a_backlog_keeps_its_times_after_a_recent_line(machine):
    machine.http = machine.system.http(maker=MessageMaker(Limits(batch_bytes=4_000)))
    machine.write(f"{days_ago(1).isoformat()} INFO up\n" + f"{OLD_ROW}\n" * 100)
    for _ in range(4):
        machine.start()
        machine.run(1)
    machine.run()

    assert ["2019"] * 100 == [message["time"][:4] for message in machine.messages("order")]


@pytest.mark.slow
def test_a_time_without_a_year_does_not_end_the_history(machine):
    with_retention(machine)
    machine.write("".join(f"{days_ago(days):%b %d %H:%M:%S} box sshd[7]: day {days}\n" for days in (380, 100, 1)))
    machine.start()
    machine.run()

    assert [] == machine.texts('"day 100"')
    assert 1 == len(machine.losses())


@pytest.mark.slow
def test_what_0_4_0_has_left_unread_keeps_its_times_and_is_not_rejected(machine):
    machine.http = machine.system.http(maker=MessageMaker(retention_days=365))
    machine.write(f"{OLD_ROW}\n{days_ago(100).isoformat()} INFO kept\n")
    machine.start()
    machine.delivery.poll()
    machine.stop()
    with closing(sqlite3.connect(machine.state_file)) as db, db:
        (context,) = db.execute("SELECT value FROM state WHERE name LIKE 'context %'")
        db.execute("UPDATE state SET value = json_patch(value, ?) WHERE name LIKE 'stream %'", context)
        newer = [f"$.{name}" for name in ("backlog_end", "is_history", "first_mtime_ns", "pattern", "digest", "pieces")]
        db.execute("UPDATE state SET value = json_remove(value, ?, ?, ?, ?, ?, ?) WHERE name LIKE 'stream %'", newer)
        assert db.execute("DELETE FROM state WHERE name LIKE 'context %'").rowcount
    machine.start()
    machine.run()

    assert 2 == len(machine.texts())
    assert [] == machine.losses()
    assert machine.messages("kept")[0]["time"] < days_ago(99).isoformat()


def test_a_new_line_does_not_join_the_last_entry_of_the_history(machine):
    with_retention(machine)
    machine.write(f"{OLD_ROW}\nunfinished")
    machine.start()
    machine.delivery.poll()
    machine.write(" line\npower supply failed\n")
    machine.run()

    assert ["power supply failed"] == machine.texts()


def post_chunk(machine, text, **members):
    chunk = {"data": base64.b64encode(text.encode()).decode(), **members}
    return machine.post("", json.dumps({"key": os.urandom(16).hex(), "chunks": [chunk]}))["chunks"][0]


def test_a_line_that_ends_just_after_a_chunk_gets_a_last_part(machine):
    text = f"{TIME} ERROR{' word' * 20} "
    result = post_chunk(machine, text, end="limit")
    post_chunk(machine, f"{text[result['taken'] :]}\n{TIME} INFO next\n", cut=result["cut"])

    assert ["1/?", "2/2"] == sorted(part["fields"]["threefold.part"] for part in machine.messages('"threefold.part"=*'))
    assert [f"{TIME} INFO next"] == machine.texts("level=info")


@pytest.mark.parametrize("is_in_line", [True, False])
def test_a_line_break_does_not_continue_a_record(machine, is_in_line):
    cut = {"parts": 1, "time_ns": 0, "fields": '{"level":"error"}', "is_in_line": is_in_line}
    post_chunk(machine, f"\n{TIME} INFO next\n", cut=cut)

    assert [f"{TIME} INFO next"] == machine.texts("level=info")


@pytest.mark.slow
def test_a_cut_is_not_used_after_the_offset_has_moved(machine):
    machine.write(f"{TIME} INFO up\n")
    machine.start()
    machine.run()
    machine.stop()
    cut = json.dumps({"parts": 1, "time_ns": 0, "fields": '{"level":"error"}', "is_in_line": True})
    with closing(sqlite3.connect(machine.state_file)) as db, db:
        update = "UPDATE state SET value = json_set(value, '$.cut', json(?), '$.cut_offset', 5) WHERE name LIKE ?"
        assert db.execute(update, [cut, "context %"]).rowcount
    machine.write(f"{TIME} INFO next\n")
    machine.start()
    machine.run()

    assert 2 == len(machine.texts("level=info"))


@pytest.mark.parametrize(
    ("last", "is_cut"), [(f"{TIME} INFO lo", False), ('{"msg":"lo', False), ("\tat a", True), ("", True)]
)
def test_a_trace_is_whole_if_the_unfinished_line_after_it_starts_an_entry(machine, last, is_cut):
    assert is_cut == ("cut" in post_chunk(machine, f"{TIME} ERROR no\n\tat a.B.c(B.java:1)\n{last}", end="limit"))


@pytest.mark.parametrize(
    ("name", "hosts"),
    [
        *((name, [None, None]) for name in ("shop.log", "remote-sync.log", "syslog-exporter.log", "messages.log")),
        *((name, ["web-1", "mail.example.org"]) for name in ("remote.log", "syslog", "messages-20261124")),
    ],
)
def test_the_name_of_a_file_tells_whether_two_words_are_host_and_program(machine, name, hosts):
    machine.write(
        "".join(f"Nov 24 08:00:00 {host} billing invoice sent\n" for host in ("web-1", "mail.example.org")), name
    )
    machine.start("*")
    machine.run()

    assert hosts == [message["fields"].get("host") for message in machine.messages()]


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["", "api-1  | ", "Nov 24 08:00:00 box api[7]: "])
def test_the_text_of_a_dotnet_entry_gives_its_pairs(machine, prefix):
    machine.write(textwrap.indent("fail: Shop.Api[0]\n      declined buyer=eve\n      more\n", prefix))
    machine.start()
    machine.run()

    assert 1 == len(machine.texts("level=error buyer=eve more"))


@pytest.mark.sampled
@pytest.mark.parametrize(
    "rest",
    [" word" * 120_000, f"\n\tat {'a' * 990}(A.java:1)" * 90, f"\n\tat {'a' * 990}(A.java:1)" * 600],
    ids=["line", "trace", "trace over a request"],
)
def test_all_parts_of_a_long_entry_have_a_number_and_the_later_ones_its_level_as_a_field(machine, rest):
    machine.write(f"{TIME} WARN failed{rest}\n{TIME} INFO next\n")
    for _ in range(3):
        machine.start()
        machine.run(1)
    machine.run()

    parts = machine.messages('level=warn OR "level"=warn')
    numbers = [part["fields"]["threefold.part"] for part in parts]
    assert f"{TIME} WARN failed{rest}".split() == " ".join(part["msg"] for part in parts).split()
    assert list(range(1, len(parts) + 1)) == [int(number.partition("/")[0]) for number in numbers]
    assert f"{len(parts)}/{len(parts)}" == numbers[-1]


@pytest.mark.slow
@pytest.mark.parametrize("compress", [bytes, gzip.compress])
def test_an_old_file_that_is_moved_into_a_pattern_is_history(machine, compress):
    with_retention(machine)
    machine.start()
    machine.run(1)
    os.utime(machine.write(compress(f"{OLD_ROW}\n".encode())), (1_600_000_000, 1_600_000_000))
    machine.run()

    assert [] == machine.texts()
    assert 1 == len(machine.losses())


@pytest.mark.slow
def test_a_line_is_never_a_batch_a_request_or_a_late_header(machine):
    lines = [
        *(
            "INFO importing",
            "time,level,message",
            f"{TIME},info,a",
            '[{"msg":"a"},{"msg":"b"}]',
            '{"logs":[{"msg":"a"}]}',
        ),
        *('{"logs":[{"msg":"cut', '{"resourceLogs":[]}', '{"streams":[{"values":[]}]}', '{"index":{}}'),
    ]
    machine.start()
    for text in ("\n".join(lines), *lines):
        machine.write(f"{text}\n")
        machine.run(3, 0.5)

    assert sorted(lines * 2) == sorted("\n".join(machine.texts()).split("\n"))
    assert [] == machine.losses()


@pytest.mark.sampled
@pytest.mark.parametrize("name", quick_only(["msg", "error"], ["msg", "stack_trace", "error"]))
def test_a_value_that_does_not_fit_is_stored_once_in_parts(machine, name):
    """Each part has the level and the small fields."""
    trace = "\n\tat a.B.c(B.java:1)".join(["no", *[""] * 2_000, "\nCaused by: disk", *[""] * 2_000])
    record = {"msg": "failed", "level": "error", "order": 7, name: {"stack": trace} if name == "error" else trace}
    machine.write(f"{json.dumps(record)}\nnext\n")
    machine.start()
    for machine.fault in ("lost answer", None):
        machine.run(2)

    parts = machine.messages('"level"=error order=7')
    assert "".join(part["msg"] for part in parts).endswith(trace)
    assert f"1/{len(parts)}" == parts[0]["fields"]["threefold.part"]
    assert 1 == len(machine.texts('"Caused by"')) == len(machine.texts("next"))


@pytest.mark.slow
def test_a_prefix_without_a_colon_may_name_this_machine_or_one_of_the_first_lines(machine, monkeypatch):
    monkeypatch.setattr("socket.gethostname", lambda: "box.example.org")
    machine.start()
    for text in ("mail cron[7]: ran", "box billing invoice sent", "mail billing invoice sent", "some billing problem"):
        machine.write(f"Nov 24 08:00:00 {text}\n")
        machine.run(3, 0.5)

    assert ["box", "mail"] == [message["fields"]["host"] for message in machine.messages("@service=billing")]
