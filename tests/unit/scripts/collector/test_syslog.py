"""Syslog's framing, and what is reported when its queue overflows."""

import re
import socket
from contextlib import closing

import pytest

from common.hostport import split
from scripts.client import Error
from scripts.client.collector.reports import Reports
from scripts.client.collector.state import State
from scripts.client.collector.syslog import MESSAGE_BYTES, Framer, Syslog
from scripts.launcher.ports import free_addresses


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
