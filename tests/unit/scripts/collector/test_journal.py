"""Tests of scripts.client.collector.journal, with a list of entries in place of journalctl."""

import io
import json
import random
import time
from contextlib import closing, nullcontext, suppress
from types import SimpleNamespace

import pytest

from facade.ingest.maker import MessageMaker
from scripts.client import UnavailableError
from scripts.client.collector import delivery
from scripts.client.collector.journal import Journal
from scripts.client.collector.reports import Reports
from scripts.client.collector.state import State

NOW_US = time.time_ns() // 1_000
PYTHON = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n    g()\nValueError: no'
JAVA = "java.lang.IllegalStateException: no\n\tat a.B.c(B.java:1)\nCaused by: java.io.IOException\n\t... 3 more"
FRAME = "\tat a.B.c(B.java:1)"


def printed(text, **fields):
    return {"MESSAGE": text, "_STREAM_ID": "a", "__REALTIME_TIMESTAMP": str(NOW_US)} | fields


def collect(machine, entries, requests=100):
    """Run a collector, and kill it after some requests. True if it has stored everything."""
    lines = [json.dumps({"__CURSOR": str(index)} | entry).encode() + b"\n" for index, entry in enumerate(entries)]

    def journalctl(*options):
        start = next(
            (int(option.partition("=")[2].partition(";")[0]) for option in options if option.startswith("--cursor")), 0
        )
        return nullcontext(SimpleNamespace(stdout=io.BytesIO(b"".join(lines[start:])), wait=lambda: 0))

    with closing(State(machine.logs / "state")) as state, suppress(UnavailableError):
        journal = Journal(str(machine.logs), state, reports := Reports(state), follows=False)
        journal._journalctl = journalctl
        journal._thread = thread = SimpleNamespace(ident=None, is_alive=lambda: False)
        thread.start = lambda: (journal._run(), setattr(thread, "ident", 1))
        sender = delivery.Delivery({"journal": journal}, state, reports, "")
        for _ in range(requests):
            sender.step(machine.post)  # as in the collector's loop, a step may come before the next poll
            sender.poll()
        return sender.is_drained()
    return False


@pytest.mark.parametrize("seed", range(3))
def test_interleaved_traces_stay_whole_through_small_batches_and_kills(machine, monkeypatch, seed):
    monkeypatch.setattr(delivery, "REQUEST_BYTES", 2_000)
    chance, texts = random.Random(seed), [PYTHON, "INFO next", JAVA, "INFO last"] * 2
    streams = {pid: "\n".join(texts).split("\n") for pid in "123"}
    turns = [pid for pid, lines in streams.items() for _ in lines]
    entries = [printed(streams[pid].pop(0), _PID=pid) for pid in chance.sample(turns, len(turns))]
    for _ in range(8):
        machine.fault = chance.choice([None, "lost answer"])
        collect(machine, entries, requests=2)
    machine.fault = None

    assert collect(machine, entries)
    assert sorted(texts * 3) == machine.texts()


@pytest.mark.parametrize(
    ("entries", "texts"),
    [
        ([printed("a", _LINE_BREAK="line-max"), printed("x", _STREAM_ID="b"), printed("b")], ["ab", "x"]),
        ([printed(list(b"\x1b[31mno")), printed(FRAME)], [f"\x1b[31mno\n{FRAME}"]),
        ([printed("no"), printed(FRAME, PRIORITY="3")], [FRAME, "no"]),
        ([printed("no", __REALTIME_TIMESTAMP=str(NOW_US - 2_000_000)), printed(FRAME)], [FRAME, "no"]),
        ([{"MESSAGE": "no"}, {"MESSAGE": FRAME}], [FRAME, "no"]),
    ],
)
def test_only_what_one_stream_has_printed_at_once_is_joined(machine, entries, texts):
    assert collect(machine, entries)
    assert texts == machine.texts()


def test_a_trace_that_is_larger_than_a_batch_is_split(machine, monkeypatch):
    monkeypatch.setattr(delivery, "REQUEST_BYTES", 2_000)

    assert collect(machine, [printed(FRAME)] * 40)
    assert [FRAME] * 40 == "\n".join(machine.texts()).split("\n")


@pytest.mark.parametrize(
    ("names", "warning"),
    [
        ([], "no journal file"),
        (["remote-a.journal", "remote-b.journal"], "several machines"),
        ([f"{digit * 32}/system.journal" for digit in "12"], "several machines"),
        (["remote-a.journal", "remote-a@1-2.journal~"], ""),
        (["system.journal", "user-1000.journal"], ""),
    ],
)
def test_a_folder_that_cannot_be_followed_is_reported(machine, capsys, names, warning):
    for name in names:
        machine.write("", name)
    collect(machine, [])

    output = capsys.readouterr().err
    assert warning in output if warning else not output


def test_only_the_entries_from_before_the_first_start_are_history(machine):
    """Later, an old time is that of a clock that is not set yet."""
    machine.http = machine.system.http(maker=MessageMaker(retention_days=30))
    old_us, entries = 1_500_000_000 * 10**6, []
    for text, time_us in (("history", old_us), ("up", time.time_ns() // 1_000 + 10**7), ("booted", old_us)):
        entries.append(
            {"MESSAGE": text, "__REALTIME_TIMESTAMP": str(time_us), "__CURSOR": f"{len(entries)};t={time_us:x}"}
        )
        assert collect(machine, entries, requests=4)

    assert ["booted", "up"] == machine.texts()


def test_the_backlog_of_the_journal_keeps_its_times_after_a_recent_entry(machine):
    entries = []
    for text, time_us in (("up", time.time_ns() // 1_000 - 10**8), ("booted", 1_500_000_000 * 10**6)):
        entries.append(
            {"MESSAGE": text, "__REALTIME_TIMESTAMP": str(time_us), "__CURSOR": f"{len(entries)};t={time_us:x}"}
        )
        assert collect(machine, entries, requests=4)

    assert "2017" == machine.messages("booted")[0]["time"][:4]
