"""Syslog's framing, and what is reported when its queue overflows."""

import base64
import re
import socket
from contextlib import closing
from types import SimpleNamespace

import pytest

from common.hostport import split
from scripts.client import Error
from scripts.collector import syslog
from scripts.collector.problem_reports import Reports
from scripts.collector.source_interface import HOST, Batch
from scripts.collector.state import State
from scripts.collector.syslog import MESSAGE_BYTES, Framer, Syslog
from scripts.launcher.free_ports import free_addresses
from tests.unit.scripts.collector.fakes import MemoryState


def framed(data, step):
    framer = Framer()
    parts = [data[start : start + step] for start in range(0, len(data), step)]
    return [message for part in (*parts, b"") for message in framer.add(part)]


@pytest.mark.parametrize("step", [1, 3, 100])
def test_framings_may_be_mixed(step):
    """A number at the start of a plain line is no length."""
    data = b"<1>a\n6 <1>b\nc<1>d\x00404 not found\n99 <1>cut"

    assert [b"<1>a\n", b"<1>b\nc", b"<1>d\0", b"404 not found\n", b"<1>cut"] == framed(data, step)


@pytest.mark.parametrize(
    "messages",
    [
        [b'<11>failed\nTraceback:\n  File "a"\n<stdin>\n\nValueError\0', b"<11>a\n\tat b\n", b"<14>c\n"],
        [b"5 <b> is a tag\n", b"plain\n"],
        [b"<1>" + b"word " * ((MESSAGE_BYTES - 3) // 5), b"word word\n"],
    ],
    ids=["traces", "no priorities", "words"],
)
def test_traces_and_words_stay_whole(messages):
    assert messages == framed(b"".join(messages), 100_000)


@pytest.mark.parametrize("length", [b"", b"600004 "])
def test_a_long_message_is_split(length):
    message = b"<1>" + b"x" * 600_000 + b"\n"
    *pieces, last = framed(length + message + b"<1>next", 50_000)

    assert message == b"".join(pieces)
    assert MESSAGE_BYTES == max(map(len, pieces))
    assert b"<1>next" == last


def test_a_long_word_is_split_between_characters():
    message = "<1>" + "€" * 100_000
    assert message == "".join(piece.decode() for piece in framed(message.encode(), 50_000))


def test_dropped_datagrams_are_reported(tmp_path, capsys):
    address = split(free_addresses(1)[0])
    with closing(State(tmp_path)) as state, closing(Syslog([address], Reports(state), capacity=1)):
        with pytest.raises(Error, match="in use"):
            Syslog([address], Reports(state))
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            for _ in range(300):
                sender.sendto(b"x" * 60_000, address)

    assert re.search(r"(?s)\d{3} syslog datagrams are lost.* 1 syslog messages", capsys.readouterr().err)


@pytest.fixture
def listener():
    """A listener without an address or a thread. `connect` and `deliver` take the steps of that thread."""
    with closing(Syslog([], Reports(MemoryState()), query="topic=net")) as made:
        yield made


@pytest.fixture
def connect(listener):
    """Connects a peer, and returns a function that delivers its bytes and has the accepted socket as `accepted`.

    Without bytes, the peer hangs up.
    """
    senders = []

    def connected(peer):
        sender, accepted = socket.socketpair()
        senders.append(sender)
        listener._accept(SimpleNamespace(accept=lambda: (accepted, (peer, 1))))

        def deliver(data):
            if data:
                sender.sendall(data)
            else:
                sender.close()
            listener._receive(accepted)

        deliver.accepted = accepted
        return deliver

    yield connected
    for sender in senders:
        sender.close()


def by_host(batch):
    return {chunk["fields"].get(HOST): list(map(base64.b64decode, chunk["entries"])) for chunk in batch.chunks}


def test_one_connection_too_many_closes_the_most_silent_and_keeps_its_unfinished_line(
    listener, connect, monkeypatch, capsys
):
    monkeypatch.setattr(syslog, "CONNECTIONS", 2)
    busy, silent = connect("busy"), connect("silent")
    silent(b"unfinished")
    busy(b"more")
    connect("third")
    assert -1 == silent.accepted.fileno()
    assert -1 != busy.accepted.fileno()
    listener.poll(is_sending=False)
    assert {"silent": [b"unfinished"]} == by_host(listener.read(1_000))
    connect("fourth")
    assert 1 == capsys.readouterr().err.count("syslog connections")


def test_messages_wait_for_a_poll_and_get_the_address_of_a_remote_sender(listener, connect):
    for peer in ("::ffff:192.0.2.1", "::1"):
        connect(peer)(b"line\n")
    assert listener.read(1_000) is None
    listener.poll(is_sending=False)
    assert listener.read(1_000, refused={"topic=net"}) is None
    assert 10 == listener.backlog_bytes()
    batch = listener.read(1_000)
    assert {"192.0.2.1": [b"line\n"], None: [b"line\n"]} == by_host(batch)
    listener.acknowledge(batch, [])
    assert listener.is_drained()
    assert 0 == listener.backlog_bytes()


@pytest.mark.parametrize(("is_withdrawn", "lost"), [(False, 2), (True, 3)])
def test_at_the_stop_all_messages_but_those_under_way_are_lost(listener, connect, capsys, is_withdrawn, lost):
    connect("a")(b"a long line\nb\nc\n")
    batch = listener.read(6)
    assert {"a": [b"a long"]} == by_host(batch)
    if is_withdrawn:
        listener.withdraw(batch)
    listener.close()
    assert re.search(f"(?s)cut to the 6 bytes.* {lost} syslog messages are lost", capsys.readouterr().err)


def test_a_batch_of_another_address_belongs_to_another_listener(listener):
    assert not listener.has_made(Batch([], [["127.0.0.1", 514]]))


def test_the_unfinished_line_of_a_peer_that_hangs_up_is_stored(listener, connect):
    deliver = connect("a")
    deliver(b"last words")
    deliver(b"")
    assert -1 == deliver.accepted.fileno()
    listener.poll(is_sending=False)
    assert {"a": [b"last words"]} == by_host(listener.read(1_000))


def test_a_full_batch_does_not_wait_for_a_poll(listener, connect):
    connect("a")(b"x" * 999 + b"\n")
    assert listener.read(1_000)


def test_a_counted_message_of_exactly_the_largest_size_stays_whole():
    largest = b"<1>" + b"a " * ((MESSAGE_BYTES - 4) // 2) + b"z"
    assert [largest, b"<2>b\n"] == framed(b"%d %b<2>b\n" % (MESSAGE_BYTES, largest), 2 * MESSAGE_BYTES)


def test_many_short_messages_that_arrive_at_once_stay_apart(monkeypatch):
    monkeypatch.setattr(syslog, "MESSAGE_BYTES", 8)
    assert [b"<1>a\n"] * 3 == framed(b"<1>a\n" * 3, 100)


def test_the_rest_of_a_long_counted_message_is_not_taken_for_a_new_count(monkeypatch):
    monkeypatch.setattr(syslog, "MESSAGE_BYTES", 8)
    assert [b"<1>abcd ", b"5 <2>x", b"<3>\n"] == framed(b"14 <1>abcd 5 <2>x<3>\n", 1)


def test_a_long_message_of_invalid_bytes_is_split_near_the_limit(monkeypatch):
    monkeypatch.setattr(syslog, "MESSAGE_BYTES", 8)
    assert [5, 5] == list(map(len, framed(b"\x80" * 10, 100)))


def test_a_stop_queues_the_unfinished_lines_and_a_message_that_just_fits_is_no_loss(listener, connect, capsys):
    deliver = connect("a")
    deliver(b"last words")
    listener.stop()
    assert -1 == deliver.accepted.fileno()
    batch = listener.read(10)
    assert {"a": [b"last words"]} == by_host(batch)
    listener.acknowledge(batch, [])
    listener.close()
    assert not capsys.readouterr().err
