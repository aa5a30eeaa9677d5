"""Tests of scripts.client.collector.journal, with a list of entries in place of journalctl."""

import base64
import json
import random
import struct
import threading
import time
from contextlib import ExitStack, closing, suppress
from itertools import dropwhile
from pathlib import Path
from types import SimpleNamespace

import pytest

from facade.ingest.maker import MessageMaker
from scripts.client import UnavailableError
from scripts.client.collector import boots, delivery, journal
from scripts.client.collector.journalctl import Cursor, Journalctl
from scripts.client.collector.reports import Reports
from scripts.client.collector.source import Batch
from scripts.client.collector.state import State
from tests.unit.scripts.collector.fakes import MemoryState, MovedClock

NOW_US = time.time_ns() // 1_000
PYTHON = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n    g()\nValueError: no'
JAVA = "java.lang.IllegalStateException: no\n\tat a.B.c(B.java:1)\nCaused by: java.io.IOException\n\t... 3 more"
FRAME = "\tat a.B.c(B.java:1)"


def printed(text, **fields):
    return {"MESSAGE": text, "_STREAM_ID": "a", "__REALTIME_TIMESTAMP": str(NOW_US)} | fields


def entry_at(number, text, *, boot=1, sequence=1, time_us=NOW_US, monotonic_us=None):
    monotonic_us = number if monotonic_us is None else monotonic_us
    cursor = f"s={sequence:032x};i={number:x};b={boot:032x};m={monotonic_us:x};t={time_us:x};x={text.encode().hex()}"
    return {"MESSAGE": text, "__REALTIME_TIMESTAMP": str(time_us), "__CURSOR": cursor}


class ListedJournal(Journalctl):
    """Seeks as journalctl does: by the number in the same sequence, else by the clock of the boot, else by the time.

    The entries before the number `oldest` are vacuumed while they are being read.
    """

    def __init__(self, file, entries, oldest):
        super().__init__(str(file.parent), print)
        entries = [{"__CURSOR": entry_at(index, "")["__CURSOR"]} | entry for index, entry in enumerate(entries, 1)]
        self._entries = [(json.dumps(entry).encode(), Cursor.parse(entry["__CURSOR"])) for entry in entries]
        for _, last in self._entries[-1:]:
            ids = bytes.fromhex(last.boot + last.sequence)
            numbers = struct.pack("<QQQ", len(entries), last.number, oldest or self._entries[0][1].number)
            file.write_bytes(bytes(56) + ids + bytes(64) + numbers)

    def boots(self):
        return {cursor.boot for _, cursor in self._entries}

    def entries(self, boot, *options):
        given = dict(option.partition("=")[::2] for option in options)
        start, since_us = Cursor.parse(given.get("--cursor", "")), float(given.get("--since", "@0")[1:]) * 10**6

        def is_before(entry):
            cursor = entry[1]
            if cursor.sequence == start.sequence:
                return cursor.number < start.number
            if cursor.boot == start.boot:
                return cursor.monotonic_us < start.monotonic_us
            return cursor.time_us < max(start.time_us, since_us)

        selected = list(dropwhile(is_before, (entry for entry in self._entries if entry[1].boot == boot)))
        yield from selected[-1:] if "--lines" in given else selected


def collect(machine, entries, requests=100, since_us=0, oldest=0):
    """Run a collector, and kill it after some requests. True if it has stored everything."""

    def thread(target, args, **_):
        return SimpleNamespace(start=lambda: target(*args), is_alive=lambda: False)

    with closing(State(machine.logs / "state")) as state, pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setattr(journal, "Journalctl", lambda *_: ListedJournal(machine.logs / "system.journal", entries, oldest))
        patch.setattr(journal, "threading", SimpleNamespace(Thread=thread, Event=threading.Event))
        wanted, reports = {str(machine.logs): journal.JournalOptions(since_us=since_us)}, Reports(state)
        journals = stack.enter_context(journal.open_journals(wanted, state, reports, follows=False))
        sender = delivery.Delivery({"journal": journals, "reports": reports}, state, reports, "")
        with suppress(UnavailableError):
            for _ in range(requests):
                sender.step(machine.post)  # as in the collector's loop, a step may come before the next poll
                sender.poll()
        return sender.is_drained()


def reports(machine):
    return [message["fields"]["level"] for message in machine.messages("@service=threefold-collect")]


@pytest.mark.parametrize("is_volatile", [True, False])
def test_boots_with_earlier_clocks_are_stored(machine, is_volatile):
    first = [entry_at(1, "a"), entry_at(2, "b")]
    later = [entry_at(1, f"boot {n}", boot=n, sequence=n, time_us=NOW_US - n * 10**9) for n in (2, 3)]
    collect(machine, first, requests=4)
    for _ in range(2):
        assert collect(machine, later if is_volatile else first + later, requests=6)

    assert ["a", "b", "boot 2", "boot 3"] == machine.texts()
    assert (["warning"] if is_volatile else []) == reports(machine)


def test_entries_that_move_to_another_file_are_stored_once(machine):
    """The lines that a program has printed at once have the same times, and may be equal."""
    texts = ["a", "b", "a", "a", "c"]
    collect(machine, [entry_at(n, text, monotonic_us=1) for n, text in enumerate(texts[:3], 1)], requests=4)

    assert collect(machine, [entry_at(n, text, sequence=2, monotonic_us=1) for n, text in enumerate(texts, 70)], 4)
    assert sorted(texts) == machine.texts()
    assert not reports(machine)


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


@pytest.mark.parametrize(("oldest", "levels"), [(1, []), (5, ["error"])])
def test_a_jump_in_the_numbers_is_a_loss_if_a_vacuum_has_overtaken_the_reader(machine, oldest, levels):
    assert collect(machine, [entry_at(1, "a"), entry_at(5, "b")], requests=6, oldest=oldest)
    assert levels == reports(machine)


def test_release_0_4_0_can_finish_an_open_request(machine):
    entries = [entry_at(1, "sent by 0.4.0"), entry_at(2, "later")]
    machine.fault = "outage"
    collect(machine, entries[:1])
    machine.fault = None
    with closing(State(machine.logs / "state")) as state:  # what that release does with the acknowledged request
        state.set("cursors", cursors := state.load("pending")["position"])
        state.set("pending", None)
        state.commit()

    assert entries[0]["__CURSOR"] == cursors[str(machine.logs)]
    assert collect(machine, entries, requests=4)
    assert ["later"] == machine.texts()


def test_the_cursor_of_release_0_4_0_is_continued(machine):
    entries = [entry_at(1, "old boot"), entry_at(2, "stored", boot=2), entry_at(3, "unread", boot=2)]
    entries.append(entry_at(1, "earlier clock", boot=3, sequence=2, time_us=NOW_US - 10**9))
    with closing(State(machine.logs / "state")) as state:
        state.set("cursors", {str(machine.logs): entries[1]["__CURSOR"]})
        state.commit()

    assert collect(machine, entries, requests=4)
    assert ["earlier clock", "unread"] == machine.texts()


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


def test_the_fields_of_a_slow_journal_have_one_order(machine):
    """That keeps the writes to the state small."""
    assert collect(machine, [{"MESSAGE": "a", "B": "2", "A": "1"}], requests=4)
    assert ["A", "B"] == [name for name in machine.messages()[0]["fields"] if name in ("A", "B")]


def test_a_folder_without_a_journal_is_reported(machine):
    collect(machine, [], requests=4)

    assert ["warning"] == reports(machine)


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


def reader_of(source, put):
    sink = SimpleNamespace(put=put, ended=lambda *_: None)
    return boots.BootReader(source, sink, Reports(MemoryState()), positions={}, ends={}, start=None)


def test_boots_are_read_from_the_oldest_on_and_a_damaged_one_holds_up_no_other(tmp_path, capsys):
    class Damaged(ListedJournal):
        def entries(self, boot, *options):
            if int(boot, 16) == 3:
                raise OSError("damaged")
            return super().entries(boot, *options)

    entries = [entry_at(boot, "", boot=boot, time_us=time_us) for boot, time_us in {1: 9, 2: 8, 3: 7, 4: 1}.items()]
    read = []
    source = Damaged(tmp_path / "system.journal", entries, 0)
    assert reader_of(source, lambda _entry, position: not read.append(int(position.boot, 16))).read(follows=False)
    assert [2, 1, 4] == read, "the latest boot goes last, whatever its clock says"
    assert "cannot read the boot" in capsys.readouterr().err


def test_a_reader_that_must_pause_continues_after_its_last_entry(tmp_path):
    read = []
    source = ListedJournal(tmp_path / "system.journal", [entry_at(1, "a"), entry_at(2, "b")], 0)
    reader = reader_of(source, lambda entry, _position: read.append(json.loads(entry)["MESSAGE"]))
    assert [False, False, True] == [reader.read(follows=False) for _ in range(3)]
    assert ["a", "b"] == read


@pytest.mark.parametrize("is_shown", [True, False])
def test_a_follower_is_interrupted_only_for_an_entry_that_it_has_had_time_to_show(tmp_path, monkeypatch, is_shown):
    class Following(ListedJournal):
        def entries(self, boot, *options):
            yield from super().entries(boot, *options)
            if "--follow" in options and not self.kills:
                grown = ListedJournal(tmp_path / "system.journal", [entry_at(1, "a"), entry_at(2, "b")], 0)
                reader.watch()
                assert not self.kills
                yield from list(grown.entries(boot))[1:] if is_shown else ()
                reader.watch()

        def kill(self):
            self.kills += 1

    monkeypatch.setattr(boots, "WATCH_S", 0.0)
    source = Following(tmp_path / "system.journal", [entry_at(1, "a")], 0)
    source.kills = 0
    reader = reader_of(source, lambda *_: True)
    reader.read(follows=True)
    assert is_shown != bool(source.kills)


class ChangingJournal(Journalctl):
    """Has the entries that a test has last given to `change`, and a file for each name."""

    def __init__(self, folder):
        super().__init__(str(folder), print)
        self._files = {}

    def change(self, entries, name="system.journal"):
        self._files[name] = ListedJournal(Path(self.folder, name), entries, 0)

    def boots(self):
        return {boot for file in self._files.values() for boot in file.boots()}

    def entries(self, boot, *options):
        for file in self._files.values():
            yield from file.entries(boot, *options)


def test_a_boot_that_had_ended_is_read_again_when_its_file_grows(tmp_path):
    """A folder may receive the journals of several machines."""
    read, source = [], ChangingJournal(tmp_path)
    reader = reader_of(source, lambda entry, _: not read.append(json.loads(entry)["MESSAGE"]))
    remote = [entry_at(number, text, boot=2, sequence=2) for number, text in enumerate("ab", 1)]
    source.change([entry_at(1, "local")])
    for count in (1, 2):
        source.change(remote[:count], "remote-web.journal")
        assert reader.read(follows=False)
    assert ["a", "local", "b"] == read


def test_entries_that_move_to_another_file_while_they_are_read_are_not_repeated(tmp_path):
    class Moving(ChangingJournal):
        def entries(self, boot, *options):
            yield from super().entries(boot, *options)
            if read == ["a"] and not self.has_moved:
                self.has_moved = True
                self.change([entry_at(7, "a", sequence=2, monotonic_us=1), entry_at(8, "b", sequence=2)])
                yield from super().entries(boot)

    read, source = [], Moving(tmp_path)
    source.has_moved = False
    source.change([entry_at(1, "a")])
    reader_of(source, lambda entry, _: not read.append(json.loads(entry)["MESSAGE"])).read(follows=False)
    assert ["a", "b"] == read


def test_moved_entries_from_before_the_position_are_skipped_if_journalctl_seeks_too_early(tmp_path):
    class Early(ChangingJournal):
        def entries(self, boot, *_options):
            return super().entries(boot)

    read, source = [], Early(tmp_path)
    reader = reader_of(source, lambda entry, _: not read.append(json.loads(entry)["MESSAGE"]))
    for sequence, texts in ((1, "ab"), (2, "abc")):
        source.change([entry_at(number, text, sequence=sequence) for number, text in enumerate(texts, 1)])
        reader.read(follows=False)
    assert ["a", "b", "c"] == read


def test_an_entry_that_is_too_long_is_stored_in_its_short_form_and_reported(tmp_path, capsys):
    class Huge(ListedJournal):
        def entries(self, boot, *options):
            return ((b"", cursor) for _, cursor in super().entries(boot, *options))

        def shortened(self, _boot, _cursor):
            return b"short"

    read, source = [], Huge(tmp_path / "system.journal", [entry_at(1, "a")], 0)
    reader_of(source, lambda entry, _: not read.append(entry)).read(follows=False)
    assert [b"short"] == read
    assert "error: " in capsys.readouterr().err


@pytest.fixture
def clock(monkeypatch):
    made = MovedClock()
    monkeypatch.setattr(journal, "time", SimpleNamespace(monotonic=made, time_ns=lambda: NOW_US * 1_000))
    return made


def journal_with(*entries, state=None, is_wanted=True):
    """A journal that has queued some entries. It starts no reader, because a request seems to be under way."""
    state, options = state or MemoryState(), journal.JournalOptions("topic=a") if is_wanted else None
    made = journal.Journal(journal.Progress("j", 0, is_history=False), options, [], state, Reports(state), follows=True)
    for number, entry in enumerate(entries, 1):
        made.put(entry, boots.Position("b", f"i={number}", 1))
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
    """The stop also writes them where release 0.4.0 looks."""
    state, wanted = MemoryState(), {"j": journal.JournalOptions()}
    position = boots.Position("b", "i=1", 1)
    batch = Batch([{"entries": ["dHJhY2U="]}], {"boots": {"j": [position]}})
    with journal.open_journals(wanted, state, Reports(state), follows=False) as journals:
        journals.acknowledge(batch, [{"left": [0]}])
    assert {"j": "i=1"} == state.load("cursors")
    assert ["dHJhY2U="] == state.load("left entries")
    with journal.open_journals({}, state, Reports(state), follows=False) as journals:
        assert [b"trace"] == entries_of(journals.read(1_000))
    assert state.load("journal progress j")["start"] is None, "the cursor is its own, and not a newer one of 0.4.0"
