"""Tests of scripts.collector.journal_source, with a list of entries in place of journalctl."""

import base64
import random
import threading
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from facade.ingest.encoding.message_maker import MessageMaker
from scripts.collector import delivery, journal_reader, journal_source
from scripts.collector.problem_reports import Reports
from scripts.collector.source_interface import ENTRY_OVERHEAD, Batch
from scripts.collector.state import State
from tests.support.scripts.journal_collector import collect
from tests.support.waiting import ManualClock
from tests.unit.scripts.collector.fakes import MemoryState
from tests.unit.scripts.collector.journals import NOW_US, entry_at

PYTHON = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n    g()\nValueError: no'
JAVA = "java.lang.IllegalStateException: no\n\tat a.B.c(B.java:1)\nCaused by: java.io.IOException\n\t... 3 more"
FRAME = "\tat a.B.c(B.java:1)"


def printed(text, **fields):
    return {"MESSAGE": text, "_STREAM_ID": "a", "__REALTIME_TIMESTAMP": str(NOW_US)} | fields


def reports(machine):
    return [message["fields"]["level"] for message in machine.messages("@service=threefold-collect")]


@pytest.mark.slow
@pytest.mark.parametrize("is_volatile", [True, False])
def test_boots_with_earlier_clocks_are_stored(machine, is_volatile):
    first = [entry_at(1, "a"), entry_at(2, "b")]
    later = [entry_at(1, f"boot {n}", boot=n, sequence=n, time_us=NOW_US - n * 10**9) for n in (2, 3)]
    collect(machine, first, requests=4)
    for _ in range(2):
        assert collect(machine, later if is_volatile else first + later, requests=6)

    assert ["a", "b", "boot 2", "boot 3"] == machine.texts()
    assert (["warning"] if is_volatile else []) == reports(machine)


@pytest.mark.slow
def test_entries_that_move_to_another_file_are_stored_once(machine):
    """The lines that a program has printed at once have the same times, and may be equal."""
    texts = ["a", "b", "a", "a", "c"]
    collect(machine, [entry_at(n, text, monotonic_us=1) for n, text in enumerate(texts[:3], 1)], requests=4)

    assert collect(machine, [entry_at(n, text, sequence=2, monotonic_us=1) for n, text in enumerate(texts, 70)], 4)
    assert sorted(texts) == machine.texts()
    assert not reports(machine)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("following", "levels"),
    [
        (entry_at(2, "b"), []),
        (entry_at(3, "b"), ["error"]),
        (entry_at(5, "b", boot=2), ["error"]),
        (entry_at(5, "b", sequence=2), ["warning"]),
    ],
)
def test_a_vacuum_is_an_error_only_if_entries_are_known_to_be_missing(machine, following, levels):
    collect(machine, [entry_at(1, "a")], requests=4)

    assert collect(machine, [following], requests=6)
    assert ["a", "b"] == machine.texts()
    assert levels == reports(machine)


@pytest.mark.slow
@pytest.mark.parametrize(("oldest", "levels"), [(1, []), (5, ["error"])])
def test_a_jump_in_the_numbers_is_a_loss_if_a_vacuum_has_overtaken_the_reader(machine, oldest, levels):
    assert collect(machine, [entry_at(1, "a"), entry_at(5, "b")], requests=6, oldest=oldest)
    assert levels == reports(machine)


def test_since_holds_only_for_what_the_first_start_finds(machine):
    entries = [entry_at(1, "old boot", time_us=NOW_US - 10**9), entry_at(2, "old", boot=2, time_us=NOW_US - 10**9)]
    entries.append(entry_at(3, "recent", boot=2))
    machine.fault = "outage"
    collect(machine, entries, since_us=NOW_US - 10**6)
    machine.fault = None
    entries.append(entry_at(1, "earlier clock", boot=3, sequence=2, time_us=NOW_US - 10**10))

    assert collect(machine, entries, requests=6, since_us=NOW_US + 10**6)
    assert ["earlier clock", "recent"] == machine.texts()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_interleaved_traces_stay_whole_through_small_batches_and_kills(machine, monkeypatch, seed):
    monkeypatch.setattr(delivery, "REQUEST_BYTES", 4_000)
    chance, texts = random.Random(seed), [PYTHON, "the next", JAVA, "the last"] * 2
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
    assert collect(machine, entries, requests=8)
    assert texts == machine.texts()


@pytest.mark.slow
def test_a_trace_that_is_larger_than_a_batch_is_split(machine, monkeypatch):
    monkeypatch.setattr(delivery, "REQUEST_BYTES", 2_000)

    assert collect(machine, [printed(FRAME)] * 40)
    assert [FRAME] * 40 == "\n".join(machine.texts()).split("\n")


def test_the_fields_of_a_slow_journal_have_one_order(machine):
    """That keeps the writes to the state small."""
    assert collect(machine, [{"MESSAGE": "a", "B": "2", "A": "1"}], requests=4)
    assert ["A", "B"] == [name for name in machine.messages()[0]["fields"] if name in ("A", "B")]


def test_a_folder_without_a_journal_is_reported(machine):
    collect(machine, [], requests=4)

    assert ["warning"] == reports(machine)


@pytest.mark.slow
def test_only_the_entries_from_before_the_first_start_are_history(machine):
    """Later, an old time is that of a clock that is not set yet."""
    machine.http = machine.system.http(maker=MessageMaker(retention_days=30))
    old_us, entries = 1_500_000_000 * 10**6, []
    for text, time_us in (("history", old_us), ("up", time.time_ns() // 1_000 + 10**7), ("booted", old_us)):
        entries.append(entry_at(len(entries) + 1, text, time_us=time_us))
        assert collect(machine, entries, requests=4)

    assert ["booted", "up"] == machine.texts()


def test_the_backlog_of_the_journal_keeps_its_times_after_a_recent_entry(machine):
    entries = []
    for text, time_us in (("up", time.time_ns() // 1_000 - 10**8), ("booted", 1_500_000_000 * 10**6)):
        entries.append(entry_at(len(entries) + 1, text, time_us=time_us))
        assert collect(machine, entries, requests=4)

    assert "2017" == machine.messages("booted")[0]["time"][:4]


@pytest.fixture
def clock(monkeypatch):
    made = ManualClock(1_000.0)
    monkeypatch.setattr(journal_source, "time", SimpleNamespace(monotonic=made, time_ns=lambda: NOW_US * 1_000))
    return made


def journal_with(*entries, state=None, is_wanted=True):
    """A journal that has queued some entries. It starts no reader, because a request seems to be under way."""
    state, options = state or MemoryState(), journal_source.JournalOptions("topic=a") if is_wanted else None
    made = journal_source.Journal(
        journal_source.Progress("j", 0, is_history=False), options, state, Reports(state), follows=True
    )
    for number, entry in enumerate(entries, 1):
        made.put(entry, journal_reader.Position("b", f"i={number}", 1))
    made.poll(is_sending=True)
    return made


def entries_of(batch):
    return list(map(base64.b64decode, batch.chunks[0]["entries"]))


def test_the_start_of_a_trace_waits_a_second_for_its_rest_and_is_not_sent_while_it_is_refused(clock):
    source = journal_with(b"done", b"trace")
    source.acknowledge(source.read(1_000), [{"left": [1]}])
    assert source.is_starting(), "its reader has not looked yet"
    assert source.read(1_000) is None
    clock.now_s += 1
    assert source.read(1_000, refused={"topic=a"}) is None
    assert [b"trace"] == entries_of(source.read(1_000))


@pytest.mark.usefixtures("clock")
def test_left_entries_outlast_a_restart_and_a_lower_limit_also_if_their_journal_is_no_longer_wanted():
    source = journal_with(b"one", b"two", b"six", state=(state := MemoryState()))
    source.acknowledge(source.read(1_000), [{"left": [0, 1, 2]}])
    source = journal_with(state=state.restarted(), is_wanted=False)
    for most_bytes, expected in ((6, [b"one", b"two"]), (1, [b"six"])):
        assert not source.is_drained()
        batch = source.read(most_bytes)
        assert expected == entries_of(batch)
        source.acknowledge(batch, [{}])
    assert source.is_drained()


@pytest.mark.usefixtures("clock")
def test_a_full_batch_of_left_entries_does_not_take_a_queued_entry_with_it():
    source = journal_with(b"x" * 180, b"next")
    source.acknowledge(source.read(400), [{"left": [0]}])
    source.read(1_000)  # this batch is not acknowledged, and the limit falls
    source.acknowledge(source.read(182), [{}])
    assert [b"next"] == entries_of(source.read(1_000))


@pytest.mark.parametrize(("most_bytes", "is_reported"), [(4, True), (5, False)])
def test_an_entry_that_no_request_can_hold_is_cut_and_reported(capsys, most_bytes, is_reported):
    assert [b"entry"[:most_bytes]] == entries_of(journal_with(b"entry").read(most_bytes))
    assert is_reported == ("is cut" in capsys.readouterr().err)


def test_a_clean_stop_and_start_keep_the_position_of_each_boot_and_the_left_entries():
    state, wanted = MemoryState(), {"j": journal_source.JournalOptions()}
    position = journal_reader.Position("b", "i=1", 1)
    batch = Batch([{"entries": ["dHJhY2U="]}], {"boots": {"j": [position]}})
    with journal_source.open_journals(wanted, state, Reports(state), follows=False) as journals:
        journals.acknowledge(batch, [{"left": [0]}])
    assert [list(position)] == state.load_all("journal position ")
    with journal_source.open_journals({}, state, Reports(state), follows=False) as journals:
        assert [b"trace"] == entries_of(journals.read(1_000))


@pytest.fixture
def readers(monkeypatch, clock):  # noqa: ARG001
    """The readers that journals start. A test calls `run` in place of the thread; each `read` calls one of `passes`."""
    started = []

    class Reader:
        def __init__(self, program, sink, _reports, **saved):
            self.program, self.sink, self.saved = program, sink, saved
            self.calls, self.passes, self.has_looked, self.is_alive = [], [], False, True
            started.append(self)

        def place(self):
            self.calls.append("place")

        def watch(self):
            self.calls.append("watch")

        def read(self, *, follows):
            self.calls.append("follow" if follows else "read")
            return self.passes.pop(0)()

    def thread(target, args, **_):
        [reader] = args
        reader.run = lambda: target(reader)
        return SimpleNamespace(start=list, is_alive=lambda: reader.is_alive)

    monkeypatch.setattr(journal_source, "BootReader", Reader)
    monkeypatch.setattr(journal_source, "RESTART_S", 0)
    monkeypatch.setattr(journal_source, "BLOCKED_S", 0)
    monkeypatch.setattr(journal_source, "threading", SimpleNamespace(Thread=thread, Event=threading.Event))
    return started


def journals_of(state, *folders, since_us=0, follows=True):
    wanted = {folder: journal_source.JournalOptions(f"topic={folder}", since_us) for folder in folders}
    return journal_source.open_journals(wanted, state, Reports(state), follows=follows)


def position_at(time_us, boot="b"):
    return journal_reader.Position(boot, f"t={time_us:x}", 1)


def test_only_a_new_journal_starts_while_a_saved_request_is_under_way_and_only_it_gets_since(readers):
    with journals_of(state := MemoryState(), "known"):
        pass
    with journals_of(state, "known", "new", since_us=7) as journals:
        journals.poll(is_sending=True)
        assert 1 == len(readers)
        journals.poll(is_sending=False)
    new, known = readers
    assert journal_reader.Start(7) == new.saved["start"]
    assert ["place", "watch"] == new.calls
    assert known.saved["start"] is None
    assert [] == known.calls


@pytest.mark.parametrize("next_call", ["poll", "acknowledge", "close"])
def test_what_a_reader_has_placed_and_ended_is_saved_at_the_next_call_and_replaces_the_start(readers, next_call):
    with journals_of(state := MemoryState(), "j", since_us=7) as journals:
        journals.poll(is_sending=False)
        readers[0].sink.placed([position := position_at(8)])
        readers[0].sink.ended("b", position.cursor)
        readers[0].is_alive = False
        assert not journals.is_drained()
        if next_call == "poll":
            journals.poll(is_sending=False)
        elif next_call == "acknowledge":
            journals.acknowledge(Batch([{"entries": []}], {"boots": {"j": []}}), [{}])
        else:
            journals.close()
        assert journals.is_drained()
    with journals_of(state, "j", since_us=7) as journals:
        journals.poll(is_sending=False)
    assert {"positions": {"b": position}, "ends": {"b": position.cursor}, "start": None} == readers[1].saved


def test_a_journal_is_starting_until_its_reader_has_looked_and_drained_when_it_has_ended_and_all_is_stored(readers):
    with journals_of(MemoryState(), "j") as journals:
        journals.poll(is_sending=False)
        [reader] = readers
        assert journals.is_starting()
        reader.has_looked = True
        assert not journals.is_starting()
        assert not journals.is_drained()
        reader.sink.put(b"a", position_at(1))
        reader.is_alive = False
        journals.poll(is_sending=False)
        assert not journals.is_drained()
        journals.acknowledge(journals.read(1_000), [{}])
        assert journals.is_drained()
    assert not journal_with(is_wanted=False).is_starting()


def failing_pass():
    raise OSError("journalctl has failed")


def test_once_repeats_an_interrupted_pass_and_ends_after_a_whole_one(readers):
    with journals_of(MemoryState(), "j", follows=False) as journals:
        journals.poll(is_sending=False)
        readers[0].passes = [lambda: False, lambda: True]
        readers[0].run()
    assert ["read"] * 2 == readers[0].calls


def test_a_follower_outlasts_failures_and_does_not_report_the_one_that_its_close_causes(readers):
    def closing_pass():
        journals.close()
        raise OSError("journalctl was killed")

    with journals_of(state := MemoryState(), "j") as journals:
        journals.poll(is_sending=False)
        [reader] = readers
        reader.passes = [failing_pass, lambda: True, closing_pass]
        reader.run()
    assert ["follow"] * 3 == reader.calls
    assert reader.program.is_closed
    [doubt] = state.load("doubts")
    assert "has failed" in doubt


def test_a_reader_must_pause_while_the_queue_is_full_and_after_the_close(readers, monkeypatch):
    monkeypatch.setattr(journal_source, "QUEUE_BYTES", 2 * (ENTRY_OVERHEAD + 1))
    with journals_of(MemoryState(), "j") as journals:
        journals.poll(is_sending=False)
        assert readers[0].sink.put(b"a", position_at(1))
        assert not readers[0].sink.put(b"b", position_at(2))
        journals.poll(is_sending=False)
        journals.acknowledge(journals.read(1_000), [{}])
    assert not readers[0].sink.put(b"c", position_at(3))


def test_the_backlog_has_the_left_entries_and_ends_for_good_with_the_first_new_one(readers):
    def chunk_after(*times_us, **result):
        """Queue and store some entries in a run of their own, which is then killed."""
        nonlocal state
        with journals_of(state, "j") as journals:
            journals.poll(is_sending=False)
            for time_us in times_us:
                readers[-1].sink.put(b"entry", position_at(time_us))
            journals.poll(is_sending=False)
            journals.acknowledge(batch := journals.read(1_000), [result])
            state = state.restarted()
        return batch.chunks[0]

    state = MemoryState()
    assert chunk_after(1)["is_history"]
    first = chunk_after(1, 2, left=[1], ends_history=True)
    assert 2 == first["backlog"]
    assert first["is_history"]
    second = chunk_after(NOW_US - 1, NOW_US, 3)
    assert 4 == len(second["entries"])
    assert "open" == second["end"]
    assert 2 == second["backlog"]
    assert not second["is_history"]
    assert 0 == chunk_after(4)["backlog"]


def test_left_entries_of_the_last_run_wait_a_second_after_the_start_and_are_still_a_backlog(readers, clock):
    with journals_of(MemoryState({"journal left j": ["dHJhY2U="]}), "j") as journals:
        journals.poll(is_sending=False)
        assert readers
        assert journals.read(1_000) is None
        clock.now_s += 1
        batch = journals.read(1_000)
    assert "topic=j" == batch.query
    assert 1 == batch.chunks[0]["backlog"]
    assert batch.chunks[0]["is_history"]
    assert "end" not in batch.chunks[0]


def test_the_pause_that_completes_a_trace_counts_from_the_acknowledgement(clock):
    source = journal_with(b"trace")
    clock.now_s += 9
    source.acknowledge(source.read(1_000), [{"left": [0]}])
    assert source.read(1_000) is None


@pytest.mark.usefixtures("clock")
@pytest.mark.parametrize(("next_bytes", "most_bytes", "count"), [(1, 100, 2), (1, 99, 1), (50, 140, 2), (50, 139, 1)])
def test_left_entries_go_alone_if_they_nearly_fill_a_batch_or_the_next_does_not_fit(next_bytes, most_bytes, count):
    source = journal_with(b"x" * 90, b"y" * next_bytes)
    source.acknowledge(source.read(250), [{"left": [0]}])
    assert count == len(entries_of(source.read(most_bytes)))


def test_each_boot_of_a_batch_gets_the_position_of_its_last_entry(readers):
    positions = [position_at(1, "a"), position_at(2, "a"), position_at(3, "b")]
    with journals_of(state := MemoryState(), "j", "j 2") as journals:
        journals.poll(is_sending=False)
        [sink] = [reader.sink for reader in readers if reader.program.folder == "j 2"]
        for position in positions:
            sink.put(b"entry", position)
        journals.poll(is_sending=False)
        journals.acknowledge(journals.read(1_000), [{}])
    with journals_of(state, "j", "j 2") as journals:
        journals.poll(is_sending=False)
    saved = {reader.program.folder: reader.saved["positions"] for reader in readers[2:]}
    assert {"j": {}, "j 2": {"a": positions[1], "b": positions[2]}} == saved


def test_only_the_output_of_an_interpreter_is_named_after_its_unit(machine):
    usual = {"SYSLOG_IDENTIFIER": "python3", "_SYSTEMD_UNIT": "shop.service", "_TRANSPORT": "stdout"}
    renamed = {
        "plain": {},
        "instance": {"SYSLOG_IDENTIFIER": "php8.2", "_SYSTEMD_UNIT": "shop@2.service"},
        "of a user": {"_SYSTEMD_UNIT": "user@1000.service", "_SYSTEMD_USER_UNIT": "shop.service"},
    }
    kept = {
        "syslog": {"_TRANSPORT": "syslog"},
        "session": {"_SYSTEMD_UNIT": "session-3.scope"},
        "transient": {"_SYSTEMD_UNIT": "run-u17.service"},
        'says "SYSLOG_IDENTIFIER":"node"': {"SYSLOG_IDENTIFIER": "python3-exporter"},
    }
    entries = [printed(text, **usual | fields) for text, fields in (renamed | kept).items()]

    assert collect(machine, entries, requests=6)

    assert {*kept} <= {message["msg"] for message in machine.messages("@service=python3*")}
    assert {*renamed} == {message["msg"] for message in machine.messages("@service=shop")}


def test_a_journal_with_saved_positions_keeps_its_names_until_it_is_told_otherwise(machine):
    fields = {"SYSLOG_IDENTIFIER": "python3", "_SYSTEMD_UNIT": "shop.service", "_TRANSPORT": "stdout"}
    with closing(State(machine.logs / "state")) as state:  # as 0.10.0 leaves it
        state.set(
            f"journal progress {machine.logs}", {"folder": str(machine.logs), "backlog_end_us": 0, "is_history": False}
        )
        state.commit()
    entries = []
    for text, is_told in {"upgraded": False, "restarted": False, "told": True, "later": False}.items():
        entries.append(printed(text, **fields))
        assert collect(machine, entries, requests=6, uses_unit_names=is_told)

    assert ["upgraded", "restarted"] == [message["msg"] for message in machine.messages("@service=python3")]
    assert ["told", "later"] == [message["msg"] for message in machine.messages("@service=shop")]
