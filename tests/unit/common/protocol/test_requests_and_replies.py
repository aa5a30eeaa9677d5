"""Tests of common.protocol.requests_and_replies: which messages are valid, their limits, and DESIGN.md."""

import re
import subprocess
import sys

import msgspec
import pytest

from common.errors import InvalidMessageError
from common.protocol import codec, log_message, requests_and_replies
from common.protocol.log_message import Message
from common.protocol.replication import (
    Fence,
    Identity,
    Standing,
)
from common.protocol.requests_and_replies import Append, Code, Erase, Lookup, Page, Read, State
from common.protocol.search import Search
from common.query.protocol.summary_requests import Count
from common.telemetry.request_context import RequestContext
from scripts.launcher.background_processes import ROOT
from tests.support.wire_types import REPLY_TYPES, REQUEST_TYPES

KINDS = (*REQUEST_TYPES, *REPLY_TYPES)
ID = "018bcfe5-687b-7fff-bfff-ffffffffffff"


def test_an_invalid_message_is_refused():
    """Wrong types, invalid ids, and texts over a limit in bytes, although below it in characters, are refused."""
    builds = (
        lambda: Append(entries=(Message(5, "x"),)),  # type: ignore[arg-type]
        lambda: Append(entries=(Message("not a uuid", "x"),)),
        lambda: Append(entries=(Message(f"{ID}\n", "x"),)),
        lambda: Append(entries=(Message(ID, "x", key="key\n"),)),
        lambda: Read(after=f"{ID}\n", limit=1),
        lambda: Append(entries=(Message(ID, "é" * (log_message.MESSAGE_BYTES // 2 + 1)),)),
        lambda: Append(entries=(Message(ID, "\ud800"),)),
        lambda: Append(entries=(Message(ID, "", key="two words"),)),
        lambda: Append(entries=(Message(ID, "", key="bare", topic="audit"),)),
        lambda: Append(entries=(Message(ID, "", key="debug key", topic="audit"),)),
        lambda: Append(entries=(Message(ID, "", topic="../audit"),)),
        lambda: Append(entries=(), topic="audit"),
        lambda: Append(entries=(Message(ID, "", key="x" * 256),)),
        lambda: Append(entries=(Message(ID, "", "x" * (log_message.FIELDS_BYTES + 1)),)),
        lambda: Append(entries=(Message(ID, "", node="n" * 65),)),
        lambda: Read(after="x", limit=1),
        lambda: Read(after="", limit=1, ids=(ID,) * (requests_and_replies.READ_IDS + 1)),
        lambda: Read(after="", limit=1, ids=(ID,), search=Search("disk")),
        lambda: Read(after="", limit=1, ids=(ID,), skips_damage=True),
        lambda: Append(entries=(Message(ID, ""),) * (requests_and_replies.PAGE_MESSAGES + 1)),
        lambda: Lookup(name=""),
        lambda: Fence(node="a:1", incarnation=1, targets=(Identity("a:1", "1"),)),  # type: ignore[arg-type]
    )
    for build in builds:
        with pytest.raises(InvalidMessageError):
            codec.decode_request(codec.encode(build()))


def test_a_page_at_its_limits_fits_a_frame():
    """PAGE_MESSAGES messages with PAGE_BYTES of text, and one of the largest messages more, are below REPLY_BYTES."""
    text = "x" * (requests_and_replies.PAGE_BYTES // requests_and_replies.PAGE_MESSAGES)
    largest = Message(ID, "x" * log_message.MESSAGE_BYTES, "x" * log_message.FIELDS_BYTES, node="n" * 64)
    entries = (largest, *[Message(ID, text, node="n" * 64)] * (requests_and_replies.PAGE_MESSAGES - 1))

    assert len(codec.encode(Page(entries=entries, next=ID, node="n" * 64))) < requests_and_replies.REPLY_BYTES


def test_the_largest_text_fits_a_request():
    """A text of MESSAGE_BYTES can be sent."""
    largest = Message(ID, "é" * (log_message.MESSAGE_BYTES // 2))
    assert len(codec.encode(Append(entries=(largest,)))) < requests_and_replies.REQUEST_BYTES


def test_the_wire_document_has_every_message_and_field():
    """Each message has its entry in DESIGN.md, with all its fields and which of them have a default."""
    page = (ROOT / "common/protocol/DESIGN.md").read_text()
    documented = dict(re.findall(r"^- \*\*`(\w+)`\*\*[^:\n]*(.*(?:\n  .*)*)", page, re.MULTILINE))
    groups = dict(re.findall(r"^The \*(\w+ fields)\* are ([^.]*)", page, re.MULTILINE))

    assert {kind.__name__.lower() for kind in KINDS} == set(documented)
    for kind in KINDS:
        optional = {field.name for field in msgspec.structs.fields(kind) if not field.required} - {
            *requests_and_replies.WireReply.__struct_fields__
        }
        fields = " ".join(documented[kind.__name__.lower()].split())
        for group, members in groups.items():
            fields = fields.replace(f"the {group}", " ".join(members.split()))
        assert {*kind.__struct_fields__} - {*requests_and_replies.WireReply.__struct_fields__} == set(
            re.findall(r"`(\w+)`", fields)
        ), kind
        assert optional == set(re.findall(r"`(\w+)` \[", fields)), kind


@pytest.mark.parametrize("words", [State, Code, Standing])
def test_the_wire_document_has_every_state_code_and_standing(words):
    """A client may get any of them."""
    page = (ROOT / "common/protocol/DESIGN.md").read_text()

    assert [] == [word for word in words if f"`{word}`" not in page]


CONCURRENT_FIRST_USE = """
import sys, threading
from typing import NamedTuple
from common.protocol.requests_and_replies import Name, WireMessage

sys.setswitchinterval(1e-6)
for _ in range(40):
    class Inner(NamedTuple):
        name: Name

    class New(WireMessage, frozen=True, kw_only=True):
        first: Name
        inner: tuple[Inner, ...]

    def make():
        barrier.wait()
        New(first="a", inner=[["b"]])

    barrier = threading.Barrier(8)
    threads = [threading.Thread(target=make) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
print("alive")
"""


@pytest.mark.slow
def test_many_threads_may_make_the_first_message_of_a_type_at_once():
    ended = subprocess.run(
        [sys.executable, "-c", CONCURRENT_FIRST_USE], capture_output=True, text=True, check=False, timeout=60
    )
    assert 0 == ended.returncode
    assert "alive\n" == ended.stdout
    assert "" == ended.stderr


@pytest.mark.parametrize(
    "option",
    [
        {"search": Search("word")},
        {"by": ("host",)},
        {"by_level": True},
        {"group": ("host",)},
        {"of": "bytes"},
        {"tz": "Asia/Kolkata"},
        {"step_ms": 5_400_000},
    ],
)
def test_only_plain_counts_of_whole_hours_need_no_scan(option):
    assert not Count(step_ms=7_200_000).needs_scan
    assert Count(**{"step_ms": 7_200_000} | option).needs_scan


def test_only_the_erasure_of_one_id_is_not_in_bulk():
    assert not Erase(id=ID).is_bulk
    assert Erase(ids=(ID,)).is_bulk
    assert Erase(id=ID, ids=(ID,)).is_bulk
    assert Erase().is_bulk


def test_single_posts_that_share_a_request_are_no_batch():
    entries = (Message(ID, "a"),) * 2

    assert Append(entries=entries).is_batch
    assert not Append(entries=entries[:1]).is_batch
    assert not Append(entries=entries, contexts=(RequestContext("a", ""),) * 2).is_batch


def test_each_message_of_an_append_has_a_context_or_none_has():
    with pytest.raises(InvalidMessageError, match="contexts"):
        Append(entries=(Message(ID, "a"),) * 2, contexts=(RequestContext("a", ""),))


def test_a_long_reason_is_cut_so_that_its_failure_can_be_decoded():
    failure = requests_and_replies.failure(Code.FAILED, "x" * (requests_and_replies.REASON_CHARACTERS + 1))

    assert failure == codec.decode_reply(codec.encode(failure))
