"""A line that is logged while a progress bar is drawn begins a record, whichever way it comes."""

import json
import random
from datetime import UTC
from types import SimpleNamespace

import pytest

from scripts.command_line.commands.send_parse import ParsingSender
from tests.support.facades.entry_doors import CAUGHT, TIME, WAYS, as_file, docker_line, loki, stored
from tests.support.filtering import collect_body
from tests.support.ingest import http_with

BAR = "\r  0%|          | 0/100 [00:00<?, ?it/s]\r 10%|#         | 10/100 [1:00:01<9:00:02, 33.10it/s]"
ERROR = f"{TIME} ERROR row 17 was refused"
SPLITTING_WAYS = ("file", "docker", "kubelet")


def posted(http, path, body):
    assert http.simulate_post(path, body=body).status_code == 200
    return stored(http)


@pytest.mark.parametrize("before", [BAR, f"{BAR}\r", f"{BAR}\r      \r", "10%\r20%\r", "\r45/100", "\r"])
@pytest.mark.parametrize(
    "error",
    [
        ERROR,
        f"[{TIME[:10]} {TIME[11:19]},123] ERROR row 17 was refused",
        f"\x1b[32m{TIME}\x1b[0m ERROR row 17 was refused",
        "ERROR:root:row 17 was refused",
        "ERRO[0003] row 17 was refused",
        f"time={TIME} level=error msg=refused",
    ],
    ids=["plain", "bracketed", "coloured", "python", "logrus", "logfmt"],
)
def test_an_upload_has_the_error_as_a_record_of_its_own(http, before, error):
    records = posted(http, "/v1/ingest", as_file([f"{TIME} INFO started", before + error, f"{TIME} INFO done"]))

    assert [record for record in records if "refused" in record[0]] == [(error, "error")]


@pytest.mark.parametrize("way", WAYS)
def test_the_error_keeps_its_trace_and_survives_a_drop_of_the_line_above(system, way):
    request = WAYS[way]([f"{TIME} DEBUG started", BAR + ERROR, *CAUGHT.split("\n"), f"{TIME} INFO done"])

    records = stored(http_with(system, drop=["level=debug"]), request)

    kept_bar = "" if way in SPLITTING_WAYS else BAR  # a shipper's record is not split
    assert [record for record in records if "refused" in record[0]] == [(f"{kept_bar}{ERROR}\n{CAUGHT}", "error")]
    assert not any("started" in text for text, _ in records)


def test_a_record_of_a_shipper_has_the_highest_level_of_its_lines(system):
    line = f"{TIME} DEBUG started{BAR * 3}{ERROR}"

    assert stored(http_with(system, drop=["level=debug"]), loki([line], "")) == [(line, "error")]


def test_a_drop_spares_an_indented_error_with_its_own_time(http):
    lines = [f"{TIME} DEBUG child output", f"  {ERROR}", f"{TIME} DEBUG rows", f"  {TIME} 17"]

    assert posted(http, "/v1/ingest?drop=level%3Ddebug", as_file(lines)) == [("\n".join(lines[:2]), "debug")]


@pytest.mark.parametrize(
    "bar",
    [
        BAR,
        "\rframe=  10 fps=0.0 size=1kB time=00:00:01.00 bitrate=8.2kbits/s hits=3" * 3,
        "\rFilling 2024-01-01 00:00:00: 10%" * 3,
        "\rCounting ERROR lines: 10%" * 3,
    ],
)
def test_a_bar_alone_stays_one_line(http, bar):
    assert [text for text, _ in posted(http, "/v1/ingest", as_file([bar]))] == [bar]


def test_send_splits_a_pipe_that_begins_with_a_bar():
    client = SimpleNamespace(store=lambda lines, **_: map(json.loads, lines))
    chunks = [BAR.encode(), f"{ERROR}\n".encode()]

    records = ParsingSender(client, {}, UTC, may_repeat=False).send(chunks, lambda: False)

    assert [record["_msg"] for record in records] == [BAR, ERROR]


def test_json_after_a_bar_is_parsed(http):
    line = json.dumps({"level": "error", "msg": "refused"})

    assert ("refused", "error") in posted(http, "/v1/ingest", as_file([BAR + line]))


@pytest.mark.sampled
@pytest.mark.parametrize("wrapped", [str, docker_line, lambda line: f"{TIME} stderr F {line}"])
def test_each_line_is_stored_once_wherever_the_chunks_end(http, wrapped):
    chance = random.Random(1)
    errors = [f"{ERROR} {number}." for number in range(120)]
    lines = []
    for first, second, third in zip(errors[::3], errors[1::3], errors[2::3], strict=True):
        lines += chance.choice([[BAR + first, second, f"\r{third}"], [f"{first}\r{second}{BAR}{third}", BAR]])
    data = as_file(map(wrapped, lines))
    start = 0
    for stop in sorted(chance.sample(range(len(data)), 40)):
        body = collect_body(data[start:stop], end="open", is_first=not start)
        body["chunks"][0]["head"] = collect_body(data[:1_000])["chunks"][0]["data"]
        start += http.simulate_post("/v1/collect", json=body).json["chunks"][0]["taken"]
    records = stored(http, ("/v1/collect", collect_body(data[start:] + b"\n", is_first=False)))

    assert start > len(data) // 2
    assert sorted(text.partition(".")[0] + "." for text, level in records if level == "error") == sorted(errors)
    assert sum(text.count("10/100") for text, _ in records) == data.count(b"10/100")
