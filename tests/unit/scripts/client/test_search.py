"""Tests of searches that take several requests, and of the keys and lines that the client generates."""

import json
import subprocess
import sys
import zlib
from datetime import UTC, datetime

import pytest

from common import ids
from scripts.client import Client, HintWarning
from scripts.client.idempotency_keys import new_key
from scripts.launcher.background_processes import ROOT
from tests.support.servers import respond

REACHED = datetime(2026, 1, 2, tzinfo=UTC)
CURSOR = ids.first_id(int(REACHED.timestamp()) * 1_000)


def answering(*documents):
    """A WSGI application that responds with each document in turn."""
    bodies = (json.dumps(document).encode() for document in documents)
    return lambda _environ, start_response: respond(start_response, "200 OK", next(bodies))


def test_a_long_search_reports_its_progress(serve):
    """The hint of any page applies, although there are matches."""
    message, progress = {"id": CURSOR, "time": REACHED.isoformat(), "msg": "hit"}, []
    pages = [{"messages": messages, "next": CURSOR} for messages in ([], [message])]
    with Client(serve(answering(*pages, {"messages": [], "next": None, "hint": "quote it"}))) as client:
        results = client.read("hit", on_progress=lambda *reported: progress.append(reported))

        assert ["hit"] == [found.text for found in results]
        assert "quote it" == results.hint
    assert [(0, REACHED), (1, REACHED)] == progress


@pytest.mark.parametrize(("has_match", "hint"), [(False, "write *7*"), (True, "")])
def test_the_hint_for_an_empty_answer_waits_for_the_last_page(serve, has_match, hint):
    empty = {"messages": [], "counts": [], "step": "all", "next": CURSOR}
    match = {
        "messages": [{"id": CURSOR, "time": REACHED.isoformat(), "msg": "7"}],
        "counts": [{"time": REACHED.isoformat(), "messages": 1}],
    }
    pages = [empty | {"hint_if_empty": "write *7*"}, empty | match if has_match else empty, empty | {"next": None}]
    with Client(serve(answering(*pages, *pages))) as client:
        search = client.find({"q": "7"})
        list(search)

        assert hint == search.hint
        assert hint == client.count("7").hint


def test_a_hint_and_the_unmatched_messages_are_reported_beside_matches(serve):
    """The warning comes before the first message, and the numbers of all responses are added up."""
    message = {"id": CURSOR, "time": REACHED.isoformat(), "msg": "hit"}
    first = {"messages": [message], "counts": [], "step": "all", "next": CURSOR, "hint": "quote it", "unmatched": 2}
    last = {"messages": [], "counts": [], "step": "all", "next": None, "unmatched": 3}
    with Client(serve(answering(first, last, first, last))) as client:
        results = client.read("hit")
        with pytest.warns(HintWarning, match="quote it"):
            next(results)
        assert [] == list(results)
        assert 5 == results.unmatched
        counts = client.count("hit")

    assert "quote it" == counts.hint
    assert 5 == counts.unmatched


@pytest.mark.parametrize("was_cut", [False, True])
def test_the_parts_of_a_long_count_are_added_up(serve, was_cut):
    """The sum is approximate if a part has left out values."""
    step, progress = {"time": REACHED.isoformat(), "messages": 9}, []
    first = {"step": "1d", "counts": [step | {"by": {"a": 5, "b": 3}, "more_values": was_cut}], "next": CURSOR}
    second = {"step": "1d", "counts": [step | {"by": {"b": 8, "c": 1}}], "next": None}
    with Client(serve(answering(first, second))) as client:
        [total] = client.count(by="host", top=2, on_progress=lambda *reported: progress.append(reported)).steps

    assert 18 == total.messages
    assert [("b", 11), ("a", 5)] == list(total.by.items())
    assert total.more_values is True
    assert was_cut == total.approximate
    assert [(9, REACHED)] == progress


def test_the_groups_of_a_long_count_are_added_up(serve):
    """The rest takes the groups that no longer fit."""

    def part(cursor, *groups):
        listed = [{"values": [host, None], "messages": messages} for host, messages in groups]
        step = {"time": REACHED.isoformat(), "messages": sum(dict(groups).values()), "groups": listed}
        return {"step": "1d", "counts": [step], "next": cursor}

    with Client(serve(answering(part(CURSOR, ("a", 5), (None, 3)), part(None, (None, 8), ("c", 1))))) as client:
        [total] = client.count(group=["host", "pod"], top=2).steps

    assert [((None, None), 11), (("a", None), 5)] == [(group.values, group.messages) for group in total.groups]
    assert 17 == total.messages
    assert 1 == total.rest.messages
    assert total.more_values is True
    assert total.approximate is False


def test_keys_are_distinct_and_compress():
    """A UUID takes at least 16 bytes."""
    keys = [new_key() for _ in range(5_000)]

    assert len(keys) == len(set(keys))
    assert len(zlib.compress("".join(keys).encode())) < 4 * len(keys)


@pytest.mark.slow
def test_a_forked_process_has_other_keys():
    """Otherwise its messages would be taken for retries of its parent's."""
    program = (
        "import os; from scripts.client.idempotency_keys import *; "
        "new_key(); os.fork(); os.write(1, f'{new_key()} '.encode())"
    )

    assert 2 == len(set(subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, timeout=60).split()))


@pytest.mark.slow
@pytest.mark.parametrize("prelude", ["", "import sys; sys.modules['msgspec'] = None"])
def test_lines_are_the_same_with_and_without_msgspec(prelude):
    """Also for values that one of the encoders refuses or changes."""
    program = f"""{prelude}
from scripts.client.messages import message_line
for value in (1.0, 2**70, float("nan"), chr(0xD800), None, [1]):
    print(message_line("key", "text", dict(a=value)).decode(), end="")"""
    lines = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, timeout=60).splitlines()

    assert [1.0, 2**70, "nan", "\ud800", "absent", "[1]"] == [
        json.loads(line)["fields"].get("a", "absent") for line in lines
    ]
