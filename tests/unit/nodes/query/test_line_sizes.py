"""`bytes_over_time` on pushed JSON lines is exact, and does not read the column of each member."""

import json
from unittest.mock import patch

import pytest

from nodes.storage.segments.file_reader import FileReader
from tests.support.nodes.shortcuts import START_S, random_log

BYTES = {"query": 'sum(bytes_over_time({app="web"}[30m]))'}
LINES = [
    *(
        json.dumps({"msg": f'päid "{n}"', f"member{n % 12}": 7**n, "ok": True}, separators=(",", ":"))
        for n in range(20)
    ),
    '{"member1": 1.50, "tags": ["a", "b"]}',
    "level=warn msg=slow member2=3",
    "é\n",
]


@pytest.fixture
def log():
    with random_log(0) as log:
        values = [[f"{START_S + 60 * minute + 1}000000000", line] for minute, line in enumerate(LINES)]
        body = {"streams": [{"stream": {"app": "web"}, "values": values}]}
        assert 204 == log.http.simulate_post("/loki/api/v1/push", json=body).status_code
        log.seal(has_kinds=True)
        yield log


def total_bytes(log):
    [series] = log.ask("/loki/api/v1/query_range", BYTES)["data"]["result"]
    return sum(int(value) for _, value in series["values"])


def test_the_sizes_of_sealed_lines_need_no_column_of_their_members(log):
    with patch.object(FileReader, "scanned_column", autospec=True, side_effect=FileReader.scanned_column) as read:
        assert len("".join(LINES).encode()) == total_bytes(log)

    columns = {call.args[1] for call in read.call_args_list}
    assert "time" in columns
    assert not [name for name in columns if "member" in name]


def test_a_range_that_begins_inside_a_segment_counts_only_its_lines(log):
    query = {"query": 'sum(bytes_over_time({app="web"}[7m]))', "time": START_S + 60 * 12}

    [series] = log.http.simulate_get("/loki/api/v1/query", params=query).json["data"]["result"]

    assert len("".join(LINES[5:12]).encode()) == int(series["value"][1])


def test_an_erased_line_is_not_counted(log):
    [erased] = log.ask("/v1/messages", {"q": "slow"})["messages"]
    assert log.http.simulate_delete(f"/v1/messages/{erased['id']}").status_code < 300

    assert len("".join(line for line in LINES if "slow" not in line).encode()) == total_bytes(log)
