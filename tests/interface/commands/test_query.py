"""Tables on the command line and in Python, from a real host."""

import csv
import io
import json
import uuid

import pytest

from scripts.client import Client
from tests.support.commands import objects, on_terminal, run, table, url

ROWS = [["-5", 1], ["=1+1", 1 / 3], ['a,"b"\r\x1b[2J', 2], [None, None]]


@pytest.fixture
def q(host):
    """A query whose rows are ROWS, with one skipped value."""
    word = uuid.uuid4().hex
    with Client(url(host)) as client:
        for user, took in ROWS:
            client.send(word, user=user, took=took or "slow")
    return f"{word} | stats sum(took) as took by user"


def test_every_format_has_the_rows_and_keeps_log_text_as_text(host, q):
    ended = run(host, "query", q, "--since", "1h")
    assert [["user", "took"], ["-5", "1"], ["=1+1", str(1 / 3)], [json.dumps(ROWS[2][0]), "2"], ["", ""]] == table(
        ended
    )
    assert "1 in took" in ended.stderr

    assert ROWS == json.loads(run(host, "-o", "json", "query", q).stdout)["rows"]
    assert ROWS == [[row["user"], row["took"]] for row in objects(run(host, "query", q, "-o", "ndjson").stdout)]
    sheet = csv.reader(io.StringIO(run(host, "-o", "csv", "query", q).stdout))
    assert ["user", "-5", "'=1+1", ROWS[2][0], ""] == [row[0] for row in sheet]
    shown = on_terminal(host, "query", q)
    assert f"  {1 / 3}\r\n" in shown
    assert "\x1b[2J" not in shown


def test_a_terminal_rounds_only_means_and_the_like(host):
    word = uuid.uuid4().hex
    with Client(url(host)) as client:
        for amount in (0.12345, 0.2, 0):
            client.send(word, amount=amount)

    shown = on_terminal(host, "query", f"{word} | stats sum(amount), mean(amount), max(amount) as m | math m + 0.1")
    assert ["0.32345", "0.1078", "0.2", "0.3"] == shown.split()[-4:]
    assert "0.32345" in on_terminal(host, "count", word, "--of", "amount")


def test_a_mistake_is_pointed_at(host):
    ended = run(host, "query", "| stats count() as n\n| sort m")

    *_, line, pointer = ended.stderr.splitlines()
    assert 1 == ended.returncode
    assert "m" == line[pointer.index("^")]


def test_python_gets_the_same_table(host, q):
    with Client(url(host)) as client:
        result = client.table(q, since="1h")

        assert ROWS == result.rows == client.find_table({"q": q})["rows"]
    assert {"user": "-5", "took": 1} == next(iter(result))
    assert {"took": 1} == result.skipped
    assert 4 == len(result)
