"""A private key is masked wherever a request of the collector would have ended inside it."""

import base64
import json
import random
import textwrap

import pytest

from common.topics import FilterSettings
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from scripts.collector import delivery
from tests.support.scripts.journal_collector import collect
from tests.unit.scripts.collector.journals import NOW_US

BODY = textwrap.wrap(base64.b64encode(random.Random(1).randbytes(600)).decode(), 64)
BEGIN = "-----BEGIN PRIVATE KEY-----"
KEY = [BEGIN, *BODY, "-----END PRIVATE KEY-----"]
STEPS = [f"step {number:03} of the build is done" for number in range(40)]
TIME = "2026-01-01T00:00:00.000000000Z"
FORMS = {
    "plain": "{}".format,
    "dated": f"{TIME} INFO {{}}".format,
    "cri": f"{TIME} stdout F {{}}".format,
    "docker": lambda line: json.dumps({"log": f"{line}\n", "stream": "stdout", "time": TIME}, separators=(",", ":")),
}


@pytest.fixture(autouse=True)
def masks(machine):
    machine.http = machine.system.http(filters=Filters({"": FilterSettings(mask_secrets=True)}))


def text_of(lines, form="plain"):
    return "".join(f"{FORMS[form](line)}\n" for line in lines)


def assert_masked_and_complete(machine, steps):
    stored = "\n".join(machine.texts())
    assert [] == [line for line in BODY if line in stored]
    assert steps == stored.count("of the build")
    assert 1 == stored.count(KEY[-1])


@pytest.mark.sampled
@pytest.mark.parametrize("form", FORMS)
def test_a_key_at_the_size_limit_of_a_request_is_masked(machine, monkeypatch, form):
    monkeypatch.setattr(delivery, "REQUEST_BYTES", len(text_of([*STEPS, *KEY[:5]], form)))
    machine.write(text_of([*STEPS, *KEY, *STEPS], form))
    machine.start()
    machine.run(4)

    assert_masked_and_complete(machine, 2 * len(STEPS))


@pytest.mark.sampled
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le"])
@pytest.mark.parametrize("form", FORMS)
def test_a_key_whose_writer_pauses_inside_it_is_masked(machine, form, encoding):
    data = ("\ufeff" + text_of([STEPS[0], *KEY], form)).encode(encoding)
    machine.start()
    for start in range(0, len(data), 300):
        machine.write(data[start : start + 300])
        machine.run(3)

    assert_masked_and_complete(machine, 1)


def test_a_key_in_the_journal_is_masked(machine, monkeypatch):
    """Its lines have times, so that each is a record, and another service prints between them."""
    monkeypatch.setattr(delivery, "REQUEST_BYTES", 12_000)
    lines = [("b", step) for step in STEPS[:20]]
    for line, step in zip(KEY, STEPS[20:], strict=False):
        lines += [("a", FORMS["dated"](line)), ("b", step)]
    entries = [{"MESSAGE": text, "_STREAM_ID": stream, "__REALTIME_TIMESTAMP": str(NOW_US)} for stream, text in lines]

    assert collect(machine, entries, requests=12)
    assert_masked_and_complete(machine, 20 + len(KEY))


@pytest.mark.parametrize(
    ("lines", "wait_s"),
    [
        ([f"ERROR expected {BEGIN} in the file"], 3),
        ([BEGIN, BODY[0], "ERROR the key is truncated"], 3),
        ([BEGIN, *BODY * 90], 3),
        ([BEGIN, BODY[0]], 300),
    ],
    ids=["mentioned", "other lines follow", "over the limit", "never finished"],
)
def test_lines_do_not_wait_forever_for_the_end_of_a_key(machine, lines, wait_s):
    machine.write(text_of(lines))
    machine.start()
    machine.run(2, wait_s)

    assert 0 == machine.delivery.backlog_bytes()
    assert machine.texts()
