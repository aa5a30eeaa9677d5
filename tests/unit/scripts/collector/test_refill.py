"""A log goes back in time: whole runs of the collector and of `--refill` against a facade in memory."""

import gzip
import itertools
import json
import math
import shutil
import signal
from contextlib import closing

import pytest

from facade.auth.access import Access
from facade.auth.read_position_encryption import Seal
from facade.ingest.api import collector_gaps, collector_handler
from scripts.client import Error
from scripts.collector import delivery, find_continuing_file, log_gaps, receipts, refill
from scripts.collector.log_binding import LOG
from scripts.collector.state import State
from scripts.launcher.free_ports import free_addresses
from tests.support.commands import threefold
from tests.support.facade import MemorySystem
from tests.support.scripts import reread_handover
from tests.support.scripts.reread_handover import lines

host = reread_handover.host  # a fixture


class RestorableLog:
    """A backup is a number of requests. A restore repeats them at a new system, whose nodes then get new origins."""

    def __init__(self, machine):
        self._machine, self._post = machine, machine.post
        self._history = []  # of requests, and of the origins of restarts
        self._origins = itertools.count(1_000, 10)
        machine.post = self._post_and_record

    def back_up(self):
        return len(self._history)

    def restore(self, backup):
        machine = self._machine
        machine.system.scheduler.close()
        machine.system = MemorySystem()
        machine.http = machine.system.http()
        self._history[backup:] = [next(self._origins)]
        for event in self._history:
            if isinstance(event, int):
                for origin, node in enumerate(machine.system.nodes.values(), event):
                    node.restart_as(origin)
            else:
                self._post(*event)

    def warnings(self):
        return [warning for warning in self._machine.system.collector.collect().warnings if "collector" in warning]

    def _post_and_record(self, query, body):
        if "origins" not in json.loads(body).get("check", {}):
            self._history.append((query, body))
        return self._post(query, body)


@pytest.fixture
def log(host, monkeypatch):
    monkeypatch.setattr(find_continuing_file, "SEARCH_S", 0.01)
    return RestorableLog(host.machine)


def collect(host, *numbers, **flags):
    host.write(lines(*numbers))
    return host.collect("app.log", **flags)


@pytest.fixture
def restored(host, log):
    """The file has the lines 1 to 6. The log has lost 3 and 4, and the collector has then sent 5 and 6."""
    collect(host, 1, 2)
    backup = log.back_up()
    collect(host, 3)
    collect(host, 4)
    log.restore(backup)
    assert 1 == collect(host, 5, 6)


@pytest.mark.usefixtures("restored")
def test_a_gap_is_reported_until_its_command_has_stored_exactly_the_missing_lines(host, log, capsys):
    command = f"`threefold collect --refill --state {host.state}`"
    assert 1 == host.collect("app.log")
    assert command in capsys.readouterr().err
    assert lines(1, 2, 5, 6) == host.texts()
    [warning] = log.warnings()
    assert command in warning
    [stored_report] = host.machine.losses()
    assert command in stored_report

    assert 0 == host.collect(refill=True)
    assert [] == log.warnings()
    assert 0 == host.collect(refill=True)
    assert 0 == collect(host, 7)
    assert lines(1, 2, 3, 4, 5, 6, 7) == host.texts()


@pytest.mark.usefixtures("restored")
def test_a_declined_gap_stays_and_is_no_longer_reported(host, log):
    assert 0 == host.collect(no_refill=True)
    assert [] == log.warnings()
    assert 0 == collect(host, 7)
    assert lines(1, 2, 5, 6, 7) == host.texts()


def test_a_token_that_is_limited_to_topics_fills_its_gap_without_learning_a_count(host, log, monkeypatch):
    monkeypatch.setattr(Access, "seal", lambda *_: Seal(b"key", is_needed=True))
    monkeypatch.setattr(log_gaps, "MAX_SEALED_NUMBERS", 2)
    answers = []
    collect(host, 1, 2, after_request=answers.append)
    backup = log.back_up()
    collect(host, 3)
    assert 0 == collect(host, 4)
    log.restore(backup)

    assert 1 == collect(host, 5, 6, after_request=answers.append)
    assert 0 == host.collect(refill=True)

    assert 0 == collect(host, 7)
    assert lines(1, 2, 3, 4, 5, 6, 7) == host.texts()
    assert not any(answer.get("held") for answer in answers)
    assert min(number for answer in answers for number in answer.get("receipt", {}).values()) > 2**64


@pytest.mark.parametrize("recent_s", [600, 0], ids=["killed", "for a long time"])
def test_a_limited_token_notices_its_gap_after_it_has_sent_to_a_log_that_could_not_be_checked(
    host, log, monkeypatch, recent_s
):
    """The receipts from after the restore must not hide those from before it, although they name the same origins."""
    monkeypatch.setattr(Access, "seal", lambda *_: Seal(b"key", is_needed=True))
    monkeypatch.setattr(delivery, "REQUEST_BYTES", 256)
    collect(host, 0)
    backup = log.back_up()
    requests = itertools.count(1)

    def restore_after_the_second_request(answer):
        if answer["stored"] and next(requests) == 2:
            log.restore(backup)

    with monkeypatch.context() as patch:
        # Like a facade that has just started, this one names all origins. It cannot tell what the log holds.
        receipt = collector_handler._receipt
        patch.setattr(collector_handler, "_receipt", lambda _before, now, request: receipt((), now, request))
        patch.setattr(collector_gaps, "held_records", lambda *_: None)
        # The run ends as if it was killed. With a `recent_s` of 0, it has joined all spans that it may join by then.
        patch.setattr(receipts.Receipts, "finish", lambda _receipts: None)
        patch.setattr(receipts, "RECENT_S", recent_s)
        patch.setattr(receipts, "AGE_SHARE", math.inf)
        collect(host, *range(1, 30), after_request=restore_after_the_second_request)

    assert 1 == collect(host, 30)
    assert 0 == host.collect(refill=True)
    assert set(lines(*range(31))) == set(host.texts())


def test_a_gap_is_noticed_if_the_key_of_the_receipts_is_lost_with_the_lines(host, log, monkeypatch):
    """The log keeps that key with its first token, which a wipe or the restore of an earlier backup removes."""
    collect(host, 1)
    backup = log.back_up()
    monkeypatch.setattr(Access, "seal", lambda *_: Seal(b"lost key", is_needed=True))
    collect(host, 2, 3)
    log.restore(backup)
    monkeypatch.setattr(Access, "seal", lambda *_: Seal(b"new key", is_needed=True))

    assert 1 == collect(host, 4)
    assert 0 == host.collect(refill=True)

    assert 0 == collect(host, 5)
    assert lines(1, 2, 3, 4, 5) == host.texts()


def test_a_restore_that_has_all_lines_is_no_gap(host, log):
    collect(host, 1)
    log.restore(log.back_up())
    assert 0 == collect(host, 2)
    assert [] == log.warnings()


@pytest.mark.usefixtures("restored")
def test_a_second_restore_that_loses_the_refill_is_noticed_too(host, log):
    backup = log.back_up()
    host.collect(refill=True)
    collect(host, 7)
    log.restore(backup)
    assert 1 == collect(host, 8)
    assert 0 == host.collect(refill=True)
    assert lines(*range(1, 9)) == host.texts()


@pytest.mark.parametrize("truncates", [False, True])
def test_a_refill_finds_rotated_files_and_keeps_their_first_options(host, log, truncates):
    collect(host, 1, field=["team=shop"])
    backup = log.back_up()
    collect(host, 2, field=["team=shop"])
    path = host.logs / "app.log"
    host.write(gzip.compress(path.read_bytes()), "app.log.1.gz")
    if truncates:
        path.write_text("")
    else:
        path.unlink()
    collect(host, 3, field=["team=shop"])
    host.write(lines(4), "other.log")
    host.collect("other.log")
    log.restore(backup)

    assert 0 == host.collect(refill=True)  # No run of the collector has noticed the gap before.
    assert lines(1, 2, 3) == host.texts(f"team=shop log.file.path={path}")
    assert lines(1, 2, 3, 4) == host.texts()


@pytest.mark.usefixtures("restored")
def test_lines_that_no_file_has_any_more_are_reported_as_lost(host, log, capsys):
    (host.logs / "app.log").unlink()
    assert 1 == host.collect(refill=True)
    assert f"{len(''.join(lines(3, 4))) + 2} bytes of {host.logs}/app.log" in capsys.readouterr().err
    assert [] == log.warnings()


def test_an_interrupted_refill_continues_where_it_has_stopped(host, log, monkeypatch):
    collect(host, *range(20))
    log.restore(0)
    monkeypatch.setattr(delivery, "REQUEST_BYTES", 256)

    def interrupt(answer):
        if answer["stored"]:
            signal.raise_signal(signal.SIGTERM)

    assert 1 == host.collect(refill=True, after_request=interrupt)
    assert 0 < len(host.texts()) < 20
    assert 1 == len(log.warnings())
    assert 0 == host.collect(refill=True)
    assert lines(*range(20)) == host.texts()


def test_a_refill_that_a_power_cut_has_set_back_stores_each_line_once(host, log, monkeypatch, tmp_path):
    collect(host, *range(30))
    log.restore(0)
    monkeypatch.setattr(delivery, "REQUEST_BYTES", 256)
    requests = itertools.count(1)

    def cut_power(answer):
        number = next(requests) if answer["stored"] else 0
        if number == 2:
            shutil.copytree(host.state, tmp_path / "on disk")
        elif number == 4:
            signal.raise_signal(signal.SIGTERM)

    assert 1 == host.collect(refill=True, after_request=cut_power)
    shutil.rmtree(host.state)
    (tmp_path / "on disk").rename(host.state)

    assert 0 == host.collect(refill=True)
    assert lines(*range(30)) == host.texts()


def test_a_gap_inside_a_table_gets_the_columns_that_its_lines_had(host, log):
    def collect_row(columns, values):
        header = ["#Software: IIS", f"#Fields: date time cs-uri-stem {columns}"] if columns else []
        host.write([*header, f"2025-11-24 08:00:00 {values}"], "iis.log")
        host.collect("iis.log")

    collect_row("sc-status sc-substatus", "/first 200 0")
    collect_row("sc-bytes sc-status", "/second 100 200")
    backup = log.back_up()
    collect_row("", "/lost 5120 500")
    log.restore(backup)
    collect_row("sc-status time-taken", "/later 200 7")

    assert 0 == host.collect(refill=True)
    [record] = host.machine.messages("/lost")
    assert 500 == record["fields"]["status"]


def test_a_collector_that_was_killed_still_knows_what_it_has_sent(host, log, monkeypatch):
    collect(host, 1)
    backup = log.back_up()
    with monkeypatch.context() as patch:
        patch.setattr(receipts.Receipts, "finish", lambda _receipts: None)
        collect(host, 2, 3)
    log.restore(backup)
    assert 1 == collect(host, 4)
    assert 0 == host.collect(refill=True)
    assert lines(1, 2, 3, 4) == host.texts()


def test_lines_that_the_collector_has_skipped_after_a_second_reading_are_refilled_too(host, log):
    collect(host, 1, 2, field=["team=shop"])
    backup = log.back_up()
    host.write(lines(3, 4))
    assert 0 == host.again("app.log")
    assert 0 == collect(host, 5, field=["team=shop"])
    log.restore(backup)

    assert 0 == host.collect(refill=True)
    assert lines(1, 2, 3, 4, 5) == host.texts("team=shop")


def test_a_refill_warns_if_the_gap_may_begin_with_lines_that_have_no_receipts(host, log, monkeypatch, capsys):
    collect(host, 1)
    backup = log.back_up()
    with monkeypatch.context() as patch:  # as at a server of the previous release
        patch.setattr(collector_handler, "_receipt", lambda *_vectors: {})
        collect(host, 2)
    collect(host, 3)
    log.restore(backup)

    host.collect(refill=True)
    assert "before the collector had receipts" in capsys.readouterr().err


def test_a_gap_is_flushed_when_it_is_found_and_when_it_is_closed(tmp_path):
    """After a power cut, the collector would otherwise report it again, and a second refill would double its lines."""
    with closing(State(tmp_path)) as state:
        sent = receipts.Receipts(state)
        state.commit()
        sent.add({"7": 5}, {"file a": [[0, "", "query"], [9]]})
        for change in (lambda: sent.compare({"7": 0}), lambda: sent.close_gap(sent.gaps()[0], {"8": 5})):
            flushes = state.flushes
            change()
            state.commit()
            assert state.flushes > flushes


@pytest.mark.usefixtures("restored")
def test_a_refill_works_while_the_collector_holds_its_state(host, log):
    with closing(State(host.state)):
        assert 0 == host.collect(refill=True)
        assert 0 == host.collect(refill=True)
    assert [] == log.warnings()
    assert 0 == collect(host, 7)
    assert lines(*range(1, 8)) == host.texts()


def test_a_refill_does_not_report_success_for_a_running_collector_that_notices_nothing(host, log, monkeypatch):
    collect(host, 1)
    log.restore(0)
    monkeypatch.setattr(refill, "NOTICE_S", 0)
    with closing(State(host.state)), pytest.raises(Error, match="has not noticed"):
        host.collect(refill=True)


@pytest.mark.usefixtures("restored")
def test_a_refill_names_the_collectors_stopped_server_and_not_the_default_one(host, monkeypatch):
    url = f"http://{free_addresses(1)[0]}"
    monkeypatch.delenv("FACADE_URL", raising=False)
    with closing(State(host.state)) as state:
        state.set(LOG, state.load(LOG) | {"urls": [url]})
        state.finish()

    result = threefold("collect", "--refill", "--state", host.state)

    assert 1 == result.returncode
    assert f"{url}: connection refused" in result.stderr
    assert "Run this command again" in result.stderr


def test_a_refill_needs_a_collectors_folder_and_takes_no_other_options(host):
    with pytest.raises(Error, match="no collector has its state"):
        host.collect(refill=True)
    assert not host.state.exists()
    with closing(State(host.state)) as state:
        state.set("patterns", {})  # as in any state that a collector has used
        state.finish()
    with pytest.raises(Error, match="has no receipts"):
        host.collect(refill=True)
    for flags in ({"topic": "other"}, {"no_refill": True}):
        with pytest.raises(ValueError, match="own options"):
            host.collect(refill=True, **flags)
