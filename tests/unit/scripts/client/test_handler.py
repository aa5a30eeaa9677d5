"""Tests of the logging handler in this process; tests/interface/python/test_applications.py runs whole programs."""

import enum
import functools
import json
import logging
import math
import queue
import socket
import threading
from contextlib import closing
from decimal import Decimal
from types import SimpleNamespace

import pytest

from common.query.conditions.condition_tree import Builtin
from common.query.records.service_and_host import source_of
from scripts.client import Client, Handler, RefusedError, UnavailableError
from scripts.client import handler as handler_module
from scripts.client.backoff import Backoff
from scripts.client.handler import sender as sender_module
from tests.support.collector import collecting
from tests.support.waiting import eventually

new_handler = functools.partial(Handler, exit_hooks=False, retry_s=600)


@pytest.fixture
def facade():
    """A server that keeps what it is sent."""
    with collecting() as server:
        yield server


@pytest.fixture
def handler(facade):
    """A handler that sends to it."""
    with closing(new_handler(facade.url)) as made:
        yield made


def logger_of(handler):
    """A logger outside of the hierarchy, with this handler alone."""
    logger = logging.Logger("shop")  # noqa: LOG001
    logger.addHandler(handler)
    return logger


@pytest.mark.parametrize("level", [logging.ERROR, "ERROR", "error"])
def test_arguments_are_parameters_and_not_fields(facade, level):
    """The level is a threshold, and the token is only sent as a header."""
    options = {"url": facade.url, "token": "sesame", "level": level, "fields": {"url": "/"}, "service": "a"}
    with closing(new_handler(**options)) as handler:
        logger_of(handler).warning("ignored")
        logger_of(handler).error("stored")

    ((headers, (record,)),) = facade.requests
    assert "Bearer sesame" == headers["Authorization"]
    fields = {name: value for name, value in record.items() if not name.startswith(("_", "handler."))}
    assert {"level": "error", "logger": "shop", "url": "/", "service": "a"} == fields


def test_a_record_has_its_machine_unless_the_program_names_a_host(facade, handler):
    logger_of(handler).warning("2026-11-24T08:00:00 WARNING shop: disk full")
    logger_of(handler).warning("disk full", extra={"instance": "db-1"})
    logger_of(handler).warning("Nov 24 08:00:00 gate sshd[7]: disk full")
    handler.flush()

    hosts = [source_of(Builtin.HOST, record["_msg"], record) for record in facade.records]
    assert [{"handler.host": socket.gethostname()}, {"instance": "db-1"}, {Builtin.TEXT: "gate"}] == hosts


def test_a_record_has_the_type_of_its_exception(facade, handler):
    log = logger_of(handler).error
    log("failed", exc_info=KeyError("price"))
    log("failed", exc_info=json.JSONDecodeError("no value", "", 0))
    log("failed without an exception", exc_info=True)
    handler.flush()

    types = [record.get("handler.exception_type") for record in facade.records]
    assert ["KeyError", "json.decoder.JSONDecodeError", None] == types


def test_wrong_arguments_fail_at_once(facade):
    """The error shows a call that is right."""
    for arguments in (["ftp://a"], [logging.ERROR], [Client(facade.url), "sesame"]):
        with pytest.raises(ValueError, match="http://localhost:5000"):
            new_handler(*arguments)


def test_a_level_that_is_no_threshold_and_a_url_beside_a_client_are_fields(facade):
    with closing(new_handler(Client(facade.url), level="audit", url="/shop")) as handler:
        logger_of(handler).debug("stored")

    assert [("audit", "/shop")] == [(record["level"], record["url"]) for record in facade.records]


@pytest.mark.parametrize("name", ["api_key", "auth", "credentials", "headers", "password"])
def test_a_secret_does_not_become_a_field(facade, name, capfd):
    """Other handlers authenticate with these arguments."""
    with closing(new_handler(facade.url, **{name: "sesame"})) as handler:
        logger_of(handler).warning("stored")

    (record,) = facade.records
    assert "sesame" not in str(record)
    assert f"{name} is ignored" in capfd.readouterr().err


@pytest.mark.parametrize("wait_s", [None, 600])
def test_a_burst_waits_for_room_in_the_queue(facade, monkeypatch, wait_s):
    """With `wait_s` it also waits through a failure."""
    monkeypatch.setattr("scripts.client.handler.sender.WAITING", 10)
    monkeypatch.setattr("scripts.client.handler.sender.STALLED_S", 600)
    facade.status = lambda _records: 503 if wait_s and len(facade.requests) == 1 else 200
    texts = [str(number) for number in range(100)]
    with closing(new_handler(facade.url, wait_s=wait_s)) as handler:
        for text in texts:
            logger_of(handler).info(text)

    assert texts == facade.texts()


def test_records_go_to_the_second_url_if_the_first_is_a_proxy_that_answers_404(facade):
    with collecting() as proxy:
        proxy.status = lambda _records: 404
        with closing(new_handler([proxy.url, facade.url])) as handler:
            logger_of(handler).error("paid")

    assert ["paid"] == facade.texts()


def test_records_wait_while_the_only_url_is_a_proxy_that_answers_404(facade, monkeypatch):
    monkeypatch.setattr(sender_module, "BACKOFF", Backoff(0.001, 0.001))
    facade.status = lambda _records: 404 if len(facade.requests) < 3 else 200
    with closing(new_handler(facade.url)) as handler:
        logger_of(handler).error("paid")

    assert ["paid"] == facade.texts()


class Broken(dict):
    """A value that can neither be listed nor printed."""

    items = __str__ = __repr__ = None


def test_no_value_costs_a_record(facade, handler):
    """Nor does it change the text, the time or the key."""
    cycle = []
    cycle.append(cycle)
    odd = {
        "cycle": (cycle, ["..."]),
        "keys": ({(1, 2): b"\xff"}, {"(1, 2)": "\ufffd"}),
        "broken": (Broken(), "<unprintable Broken>"),
        "huge": (10**5_000, hex(10**5_000)),
        "price": (Decimal("1.50"), "1.50"),
        "colour": (enum.Enum("Colour", {"RED": "red"}, type=str).RED, "red"),
    }
    extra = {name: value for name, (value, _) in odd.items()} | {7: True, "_msg": "a", "_key": "k", "_time": 1}
    extra["tree"] = functools.reduce(lambda inner, _: [inner] * 10, range(2_000), [])
    logger_of(handler).info("odd", extra=extra | {f"long {number}": "x" * 200_000 for number in range(100)})
    handler.flush()

    (record,) = facade.records
    assert {name: stored for name, (_, stored) in odd.items()} == {name: record[name] for name in odd}
    assert "odd" == record["_msg"]
    assert "a" == record["extra._msg"]
    assert "k" == record["extra._key"]
    assert record["7"] is True
    assert int(facade.requests[0][0]["Content-Length"]) < 500_000


def test_a_record_that_cannot_be_formatted_is_stored(facade, handler):
    """With its arguments, its exception and the reason."""
    logger = logger_of(handler)
    logger.error("%d items", "many", exc_info=KeyError("cart"))
    logger.error(Broken())
    logger.error("\n")
    handler.flush()

    assert ["%d items ('many',)\nKeyError: 'cart'", "<unprintable Broken>", "-"] == facade.texts()
    assert "%d" in facade.records[0]["threefold.format_error"]


def test_a_refusal_is_one_line_at_once(facade, handler, capsys):
    """The loss is counted, and stored as a message when the facade accepts records again."""
    facade.status = lambda _records: 401
    for _ in range(3):
        logger_of(handler).info("refused")
        handler.flush()
    assert 1 == capsys.readouterr().err.count("401: the reason\n")
    assert 3 == handler.lost

    facade.status = lambda _records: 200
    logger_of(handler).info("accepted")
    handler.close()
    assert ["accepted", "3 log records before this one were lost"] == facade.texts()
    assert "3 log records were not stored" in capsys.readouterr().err


def test_an_outage_is_reported_and_outlasted(facade, handler, capsys, monkeypatch):
    """Retries have the same key. Only records beyond the limit of the queue are dropped."""
    monkeypatch.setattr(sender_module, "WAITING", 20)
    facade.status, logger = lambda _records: 503, logger_of(handler)
    logger.info("first")
    assert facade.url in eventually(lambda: capsys.readouterr().err)
    for _ in range(24):
        logger.info("more")
    assert 5 == handler.lost
    assert 1 == capsys.readouterr().err.count("queue is full")
    facade.status = lambda _records: 200
    handler.flush()

    assert facade.requests[0][1] == facade.requests[1][1]
    assert 19 == facade.texts().count("more")


def test_close_gives_up_on_a_facade_that_hangs(facade, capsys):
    """It reports the loss, and the handler works afterwards."""
    resumed, handler = threading.Event(), new_handler(facade.url, retry_s=0)
    facade.status = lambda records: resumed.wait() and (503 if records[0]["_msg"] == "lost" else 200)
    logger_of(handler).info("lost")
    eventually(lambda: facade.requests)
    handler.close()
    resumed.set()
    logger_of(handler).info("stored")
    handler.flush(600)

    assert "1 log records were not stored" in capsys.readouterr().err
    assert "stored" == facade.texts()[0]
    assert 1 == handler.lost


def test_a_batch_that_is_too_large_for_a_proxy_is_split(facade, handler):
    """The order stays."""
    logged, texts = threading.Event(), [str(number) for number in range(20)]
    facade.status = lambda records: logged.wait() and (413 if len(records) > 3 else 200)
    for text in texts:
        logger_of(handler).info(text)
    logged.set()
    handler.flush()

    assert texts == facade.texts()


def sender_with(store):
    return sender_module.Sender(SimpleNamespace(store=lambda lines, **_: store(lines)), {})


def test_a_record_that_is_dropped_during_a_request_is_told_in_the_next_one(monkeypatch):
    monkeypatch.setattr(sender_module, "WAITING", 1)
    batches = []

    def store(lines):
        batches.append(lines)
        if lines == [b"first"]:
            sender.put(b"dropped", 0.0)
        return [{}] * len(lines)

    sender = sender_with(store)
    for line in (b"first", b"second", b"third"):
        sender.put(line, 0.0)
        assert sender.flush(600)
    assert [1, 2, 1] == list(map(len, batches))
    assert b"1 log records before this one were lost" in batches[1][1]


def test_a_notice_of_losses_that_is_refused_is_sent_again_and_is_no_loss_itself(capsys):
    answers, batches = [[{"message": "no"}], [{}, {"message": "no"}], [{}, {}]], []
    sender = sender_with(lambda lines: batches.append(lines) or answers.pop(0))
    for _ in range(3):
        sender.put(b"line", 0.0)
        sender.finish(600)
    assert 1 == sender.lost
    assert b"1 log records before" in batches[2][1]
    assert 1 == capsys.readouterr().err.count("1 log records were not stored")


def test_at_the_exit_an_outage_delays_only_the_first_record():
    attempts = []

    def store(lines):
        attempts.append(lines)
        raise UnavailableError("outage")

    sender = sender_with(store)
    sender.send_now(b"first", 0.0)
    sender.send_now(b"second", 0.0)
    assert [[b"first"]] == attempts
    assert 2 == sender.lost


def test_the_queue_and_each_request_are_limited_in_bytes(monkeypatch):
    monkeypatch.setattr(sender_module, "WAITING_BYTES", 12)
    monkeypatch.setattr(sender_module, "BATCH_BYTES", 8)
    batches = []
    sender = sender_with(lambda lines: batches.append(lines) or [{}] * len(lines))
    with sender._changed:  # The thread must not begin before all are queued.
        for _ in range(4):
            sender.put(b"four", 0.0)
    assert sender.flush(600)
    assert [2, 1] == [batch.count(b"four") for batch in batches]
    sender.put(b"fits again", 0.0)
    assert sender.flush(600)
    assert 1 == sender.lost


def test_what_a_request_logs_is_not_stored_except_for_the_warnings_of_the_program():
    texts = []

    def store(lines, **_):
        if not texts:
            for name, level in (("shop", logging.INFO), ("urllib3.x", logging.ERROR), ("shop", logging.WARNING)):
                handler.handle(logging.LogRecord(name, level, "", 0, f"{name} {level}", (), None))
        texts.extend(json.loads(line)["_msg"] for line in lines)
        return [{}] * len(lines)

    with closing(new_handler(SimpleNamespace(store=store))) as handler:
        logger_of(handler).info("first")
        handler.flush()
    assert ["first", f"shop {logging.WARNING}"] == texts


@pytest.mark.parametrize("situation", ["exit", "daemon"])
def test_a_process_that_may_end_at_any_moment_stores_a_record_before_the_log_call_returns(monkeypatch, situation):
    stored = []
    monkeypatch.setattr(sender_module, "GATHER_S", 600)
    monkeypatch.setattr(handler_module._process, "is_exiting", situation == "exit")
    monkeypatch.setattr(
        "multiprocessing.current_process", lambda: SimpleNamespace(daemon=situation == "daemon", name="a")
    )
    with closing(
        new_handler(SimpleNamespace(store=lambda lines, **_: stored.extend(lines) or [{}]), wait_s=600)
    ) as handler:
        logger_of(handler).info("last words")
        assert 1 == len(stored)


def test_a_filter_of_the_handler_applies():
    stored = []
    with closing(new_handler(SimpleNamespace(store=lambda lines, **_: stored.extend(lines) or [{}]))) as handler:
        handler.addFilter(lambda record: record.msg != "secret")
        for text in ("secret", "plain"):
            logger_of(handler).info(text)
    assert ["plain"] == [json.loads(line)["_msg"] for line in stored]


def test_of_a_batch_that_is_too_large_only_the_record_that_is_too_large_alone_is_lost(monkeypatch):
    def store(lines):
        if b"huge" in lines:
            raise RefusedError(413, "too large")
        return [{}] * len(lines)

    monkeypatch.setattr(sender_module, "GATHER_S", 600)
    sender = sender_with(store)
    for line in (b"huge", b"small"):
        sender.put(line, 0.0)
    assert sender.flush(600)
    assert 1 == sender.lost


def test_a_retry_waits_as_long_as_the_server_asks(monkeypatch):
    class Hasty(threading.Condition):
        """Notes the pause of a retry instead of waiting."""

        def wait_for(self, is_done, timeout_s):
            if failures == ["raised"] and threading.current_thread() is not caller:
                failures[0] = timeout_s
                return False
            return super().wait_for(is_done, timeout_s)

    def store(_lines):
        if not failures:
            failures.append("raised")
            raise UnavailableError("busy", retry_after_s=42)
        return [{}]

    failures, caller = [], threading.current_thread()
    with monkeypatch.context() as patch:
        patch.setattr(threading, "Condition", Hasty)
        sender = sender_with(store)
    sender.put(b"line", 0.0)
    assert sender.flush(600)
    assert [42] == failures


def test_after_an_outage_a_burst_waits_for_room_again(monkeypatch):
    def store(lines):
        if outages:
            raise outages.pop()
        return [{}] * len(lines)

    monkeypatch.setattr(sender_module, "WAITING", 1)
    monkeypatch.setattr(sender_module, "STALLED_S", 600)
    monkeypatch.setattr(sender_module, "BACKOFF", Backoff(0, 0))
    outages, sender = [UnavailableError("outage")], sender_with(store)
    sender.put(b"retried", None)
    assert sender.flush(600)
    for _ in range(3):
        sender.put(b"burst", None)
    assert sender.flush(600)
    assert 0 == sender.lost


def test_a_server_that_has_returned_gets_the_records_of_the_exit():
    def store(lines):
        if b"refused" in lines:
            raise UnavailableError("outage")
        return [{}] * len(lines)

    sender = sender_with(store)
    sender.send_now(b"refused", 0.0)
    sender.put(b"stored", 0.0)
    assert sender.flush(600)
    sender.send_now(b"last words", 0.0)
    assert 1 == sender.lost


def test_a_record_is_sent_at_once_if_no_thread_can_start(monkeypatch):
    def refuse(_thread):
        raise RuntimeError("the interpreter ends")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    stored = []
    sender_with(lambda lines: stored.extend(lines) or [{}]).put(b"last words", 0.0)
    assert [b"last words"] == stored


def test_a_new_logging_configuration_neither_waits_for_the_queue_nor_drops_it(monkeypatch):
    """The sending thread needs the lock that the configuration holds."""
    monkeypatch.setattr(sender_module, "GATHER_S", 600)
    stored, watched = [], []
    monkeypatch.setattr(handler_module.configuration, "watch", lambda handler, _kind: watched.append(handler))
    with closing(new_handler(SimpleNamespace(store=lambda lines, **_: stored.extend(lines) or [{}]))) as handler:
        logger_of(handler).info("queued")
        with monkeypatch.context() as patch:
            patch.setattr(handler_module.configuration, "is_configuring", lambda: True)
            handler.flush()
            handler.close()
        assert not stored
    assert [handler] == watched
    assert 1 == len(stored)


def test_a_forked_process_has_a_queue_of_its_own(monkeypatch):
    """It must neither send the records of its parent again, nor wait for a thread that it does not have."""
    monkeypatch.setattr(sender_module, "GATHER_S", 600)
    stored = []
    with closing(new_handler(SimpleNamespace(store=lambda lines, **_: stored.extend(lines) or [{}]))) as handler:
        logger_of(handler).info("parent")
        with monkeypatch.context() as forked:
            forked.setattr(handler_module, "os", SimpleNamespace(getpid=lambda: 0))
            logger_of(handler).info("child")
            handler.flush()
    assert ["child", "parent"] == [json.loads(line)["_msg"] for line in stored]


def test_a_record_that_is_refused_at_the_exit_counts_as_lost():
    sender = sender_with(lambda _lines: [{"message": "too old"}])
    sender.send_now(b"line", 0.0)
    assert 1 == sender.lost


def test_a_forking_worker_does_not_wait_for_a_server_that_fails():
    def store(_lines):
        raise UnavailableError("outage", retry_after_s=300)

    sender = sender_with(store)
    sender.put(b"line", 0.0)
    sender.finish(600, failing_s=0)
    assert 1 == sender.lost


def test_a_record_after_a_quiet_time_gets_a_new_thread(monkeypatch):
    monkeypatch.setattr(sender_module, "IDLE_S", 0)
    threads = []
    sender = sender_with(lambda _lines: threads.append(threading.current_thread()) or [{}])
    for _ in range(2):
        sender.put(b"line", 0.0)
        assert sender.flush(600)
        threads[-1].join()
    assert 2 == len(threads)


def test_the_log_lines_of_urllib3_are_hidden_only_during_a_request_of_the_handler():
    def store(_lines, **_):
        shown.append(urllib3_logger.filter(record))
        return [{}]

    urllib3_logger, record = logging.getLogger("urllib3.connectionpool"), logging.makeLogRecord({})
    shown = []
    with closing(new_handler(SimpleNamespace(store=store))) as handler:
        logger_of(handler).info("first")
    assert not shown[0]
    assert urllib3_logger.filter(record)


def test_each_kind_of_failure_is_printed_once_a_minute(monkeypatch, capsys):
    def store(lines):
        raise RefusedError(int(lines[0]), "refused")

    now_s, printed_s, sender = 0, [], sender_with(store)
    monkeypatch.setattr(sender_module, "time", SimpleNamespace(monotonic=lambda: now_s))
    for now_s, status in {0: b"401", 1: b"403", 60: b"401", 61: b"401", 62: b"401"}.items():
        sender.send_now(status, 0.0)
        if capsys.readouterr().err:
            printed_s.append(now_s)
    assert [0, 1, 61] == printed_s


def test_a_response_with_too_few_results_loses_the_record_but_raises_nothing(capsys):
    sender = sender_with(lambda _lines: [])
    sender.send_now(b"line", 0.0)
    assert 1 == sender.lost
    assert "ValueError" in capsys.readouterr().err


def test_a_request_at_the_exit_does_not_send_what_it_logs_itself():
    batches = []

    def store(lines):
        batches.append(lines)
        if lines == [b"last words"]:
            sender.send_now(b"about the request", 0.0)
        return [{}]

    sender = sender_with(store)
    sender.send_now(b"last words", 0.0)
    assert [[b"last words"]] == batches
    assert 1 == sender.lost


def test_a_full_batch_is_sent_without_waiting_for_further_records(monkeypatch):
    monkeypatch.setattr(sender_module, "BATCH", 2)
    monkeypatch.setattr(sender_module, "GATHER_S", 600)
    batches = queue.SimpleQueue()
    sender = sender_with(lambda lines: batches.put(lines) or [{}] * len(lines))
    for line in (b"a", b"b", b"c"):
        sender.put(line, 0.0)
    assert [b"a", b"b"] == batches.get(timeout=60)
    assert sender.flush(math.inf)
    assert [b"c"] == batches.get_nowait()
