"""A plain example of each command that reads or writes messages, on a facade with nodes in memory."""

import json

import pytest

from scripts.client import Client
from tests.support.commands import objects, table, threefold
from tests.support.incident import store_spread

MINUTE_2, MINUTE_4 = "2024-01-01T00:02:00Z", "2024-01-01T00:04:00Z"


@pytest.fixture
def run(shop):
    """Runs a command, which must end with the exit code `code`."""

    def invoke(*arguments, code=0, stdin=""):
        ended = threefold("--url", shop, *arguments, stdin=stdin)
        assert code == ended.returncode, ended.stderr
        return ended

    return invoke


def texts(ended):
    return [message["msg"] for message in objects(ended.stdout)]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("read level=error host=b", ["payment 9 failed", "payment 11 failed"]),
        ("read --field host=a --contains payment", ["payment 10 failed"]),
        (f"read --from {MINUTE_2} --to {MINUTE_4}", ["request 2", "request 3"]),
        ("read request --order desc --limit 2", ["request 8", "request 7"]),
        ("read took=50 -C1", ["request 4", "request 5", "request 6"]),
        ("read request --topic other", []),
        ("tail request -n2", ["request 7", "request 8"]),
    ],
)
def test_read_and_tail_print_the_selected_messages(run, arguments, expected):
    assert expected == texts(run(*arguments.split(), "-o", "ndjson"))


@pytest.mark.parametrize(("limit", "is_cut"), [(2, True), (3, False)])
def test_read_reports_a_cut_only_if_more_messages_match(run, limit, is_cut):
    assert is_cut == ("cut at the limit" in run("read", "payment", "--limit", limit).stderr)


def test_a_syntax_error_is_pointed_at_and_a_hint_is_no_failure(run):
    *_, line, pointer = run("count", "disk ) full", code=1).stderr.splitlines()

    assert ")" == line[pointer.index("^")]
    assert "No message has a field hots" in run("count", "hots=a").stderr


def test_count_counts_the_matches_in_a_time_range(run):
    assert "3\n" == run("count", "payment").stdout
    assert "2\n" == run("count", "--from", MINUTE_2, "--to", MINUTE_4).stdout


def test_count_accounts_for_the_values_that_it_leaves_out(run):
    whole, cut = run("count", "took=*", "--by", "level"), run("count", "took=*", "--by", "level", "--top", 1)

    assert [["level", "messages"], ["info", "9"], ["error", "3"]] == table(whole)
    assert "" == whole.stderr
    assert [["info", "9"], ["(other)", "3"]] == table(cut)[1:]
    assert "--top" in cut.stderr


def test_count_has_the_statistics_of_each_group(run):
    header, first, _ = table(run("count", "payment", "--group", "level,host", "--of", "took"))
    row = dict(zip(header, first, strict=True))

    assert row.items() >= {"host": "b", "messages": "2", "sum": "200", "mean": "100", "min": "90", "max": "110"}.items()


def test_count_shows_its_steps_in_the_time_zone(run):
    rows = table(run("count", "took=*", "--step", "10m", "--tz", "Europe/Berlin"))[1:]

    assert [["2024-01-01T01:00:00+01:00", "10"], ["2024-01-01T01:10:00+01:00", "2"]] == rows


def test_fields_lists_the_most_frequent_values(run):
    assert ["host", "3", "b (2), a (1)"] in table(run("fields", "payment"))
    assert [["host", "3", "b (2), …"]] == table(run("fields", "payment", "--name", "host", "--top", 1))[1:]


def test_query_prints_its_rows_in_every_format(run):
    query = "payment | stats sum(took) as total by host | sort total desc"

    assert [["host", "total"], ["b", "200"], ["a", "100"]] == table(run("query", query))
    assert ["host,total", "b,200", "a,100"] == run("query", query, "-o", "csv").stdout.splitlines()
    assert {"host": "b", "total": 200} == objects(run("query", query, "-o", "ndjson").stdout)[0]
    assert [["b", 90]] == json.loads(run("query", query, "--to", "2024-01-01T00:10:00Z", "-o", "json").stdout)["rows"]


@pytest.mark.slow
def test_patterns_lists_the_kinds_and_those_that_are_new(run):
    def kinds(*arguments):
        header, *rows = table(run("patterns", "took=*", *arguments))
        return {row[header.index("pattern")]: row[header.index("messages")] for row in rows}

    assert {"request <*>": "9", "payment <*> failed": "3"} == kinds()
    assert {"payment <*> failed": "3"} == kinds("--new-since", MINUTE_4)
    assert {"request <*>": "9"} == kinds("--top", 1)


@pytest.mark.slow
def test_compare_names_the_customer_whose_error_rate_rose(shop, run):
    def record(number):
        fails = number % 7 < (6 if number >= 140 and number % 4 == 0 else 1)
        return {"_msg": "order", "customer": "wxyz"[number % 4], "outcome": "bad" if fails else "good"}

    store_spread(shop, list(map(record, range(280))), first_s=1_600_000_000 - 140, interval_s=1)
    rows = table(run("compare", "outcome=bad", "--since", 1_600_000_000, "--until", 1_600_000_140))

    assert ["customer=w", "risen", "30"] == rows[1][:3]


def test_a_sent_message_is_found_by_its_id_with_its_fields_and_topic(run):
    [message_id] = run("send", "--topic", "other", "--field", "user=ada", "signed in").stdout.split()
    [message] = objects(run("-o", "ndjson", "get", message_id).stdout)

    assert "signed in" == message["msg"]
    assert {"user": "ada"} == message["fields"]
    assert "other" == message["topic"]


def test_send_stores_each_line_of_its_input_that_is_not_empty(run):
    run("send", "--topic", "other", "--field", "test=lines", stdin="one\n\ntwo\r\nthree")

    assert ["one", "two", "three"] == texts(run("read", "test=lines", "-o", "ndjson"))


def test_send_fails_if_a_single_message_is_not_stored(run):
    assert "1 of 2 messages were not stored" in run("send", "--topic", "other", "good", "", code=1).stderr


def test_send_parses_a_file_in_its_time_zone_and_keeps_a_trace_whole(run, tmp_path):
    trace = '2023-11-24 09:00:00 ERROR Grüße\nTraceback (most recent call last):\n  File "a.py", line 1\nValueError: x'
    (tmp_path / "app.log").write_text(trace, "utf-16")

    run("send", "--parse", "--tz=Europe/Berlin", "--topic", "other", "--field", "test=file", tmp_path / "app.log")

    [message] = objects(run("read", "test=file", "-o", "ndjson").stdout)
    assert trace == message["msg"]
    assert "2023-11-24T08:00:00.000Z" == message["time"]


def test_erase_removes_only_the_named_message(shop, run):
    with Client(shop, topic="other") as client:
        secret, _ = client.send_many(["erasable secret", "erasable neighbour"])

    run("erase", secret.id)

    assert ["erasable neighbour"] == texts(run("read", "erasable", "-o", "ndjson"))
    run("get", secret.id, code=1)


@pytest.mark.slow
def test_erase_by_query_needs_consent_and_keeps_to_its_limit(shop, run):
    with Client(shop, topic="other") as client:
        client.send_many(["doomed one", "doomed two", "doomed-looking but spared"])
    erase = ("erase", "--query", "doomed -spared")

    assert 0 != threefold("--url", shop, *erase).returncode
    assert 0 != threefold("--url", shop, *erase, "--yes", "--at-most", 1).returncode
    assert "3\n" == run("count", "doomed").stdout
    run(*erase, "--yes", "--at-most", 2)
    assert ["doomed-looking but spared"] == texts(run("read", "doomed", "-o", "ndjson"))


@pytest.mark.slow
def test_the_python_client_keeps_to_the_time_range_and_the_topic(shop):
    minutes_2_and_3 = {"since": MINUTE_2, "until": MINUTE_4}
    with Client(shop) as client:
        assert [[50]] == client.table("| stats sum(took)", **minutes_2_and_3).rows
        assert {"a": 1, "b": 1} == client.fields(**minutes_2_and_3).fields["host"].values
        assert [2] == [kind.messages for kind in client.patterns(**minutes_2_and_3).patterns]
        assert 0 == client.in_topic("other").count(**minutes_2_and_3).messages


def test_errors_has_hints_only_about_what_was_typed(run):
    """No message has the field `status`, which the command also tests."""
    ended = run("errors")

    assert "payment <*> failed" in ended.stdout
    assert "" == ended.stderr
    assert "errors host=a" in run("errors", "host:a").stderr
