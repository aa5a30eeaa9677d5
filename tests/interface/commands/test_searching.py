"""Searches with the command line and the Python client, on a real host."""

import itertools
import json
import random
import subprocess
from datetime import UTC, datetime, timedelta

import pytest

from scripts.client import Client, HintWarning, RefusedError
from scripts.client.search import arriving_context
from scripts.launcher.background_processes import ROOT
from tests.support.commands import command, objects, on_terminal, run, table, url
from tests.support.incident import ERRORS, ERRORS_AFTER_EXCLUSIONS, EXCLUSIONS, store_incident, store_spread


@pytest.fixture(scope="module")
def log(module_host):
    """A host with the messages of an incident."""
    store_incident(url(module_host))
    return module_host


@pytest.fixture
def client(log):
    """A client of that host."""
    with Client(url(log)) as client:
        yield client


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("status>=500", 151),
        ("failed root", 370),
        ("--field service=hadoop --field service=zookeeper --field level=error", 163),
        ("--contains failed --contains root", 370),
        ("level=error", ERRORS),
        (f"{EXCLUSIONS} level=error", ERRORS_AFTER_EXCLUSIONS),
        ("TimeoutError", 3),
        ("--field service=sshd --field service=web", 1_292),  # more than one page
    ],
)
def test_read_and_count_give_the_true_answer(log, arguments, expected):
    """Neither has anything to add on stderr."""
    read, counted = run(log, "read", "--all", *arguments.split()), run(log, "count", *arguments.split())

    assert expected == len(read.stdout.splitlines())
    assert "" == read.stderr
    assert f"{expected}\n" == counted.stdout
    assert "" == counted.stderr


def test_the_busiest_client_is_first_among_thousands(log):
    """It comes after 6,000 others with one request each. The values that are left out are accounted for."""
    clients = [f"c{number}" for number in range(6_000)] + ["flood"] * 5_000
    store_spread(url(log), [{"_msg": "request", "client": client} for client in clients], 1_700_000_000, 0.1)
    ended = run(log, "count", "client=*", "--by", "client", "--top", "1")

    assert [["client", "messages"], ["flood", "5000"], ["(other)", "6000"]] == table(ended)
    assert "--top" in ended.stderr
    assert "flood (" in table(run(log, "fields", "--name", "client", "--top", "1"))[1][2]


@pytest.mark.parametrize(("limit", "is_cut"), [(12, True), (13, False), (14, False)])
def test_a_cut_is_reported_only_if_more_matches(log, client, limit, is_cut):
    """There are 13 matches."""
    results = client.read("service=zookeeper", limit=limit)

    assert min(limit, 13) == len(list(results))
    assert is_cut == results.has_more()
    assert is_cut == ("cut at the limit" in run(log, "read", "service=zookeeper", "--limit", str(limit)).stderr)


@pytest.mark.parametrize("name", ["read", "tail", "count", "fields"])
def test_commands_show_hints_and_point_at_syntax_errors(log, name):
    """A hint is no failure. The caret allows for wide characters."""
    hinted, refused = run(log, name, "rhost=10.0.0.7"), run(log, name, "日本 ) full")

    assert 0 == hinted.returncode
    assert "hint: No message has a field rhost" in hinted.stderr
    assert 1 == refused.returncode
    assert ["  日本 ) full", "       ^"] == refused.stderr.splitlines()[-2:]


def test_commands_show_extracted_fields_and_what_did_not_fit(log, client):
    """A hint comes with the matches, too."""
    query = '"password for root" OR "for guest" OR rhost=1 | extract "for <user> from <ip> "'
    read, counted = run(log, "read", "--all", "-o", "ndjson", query), run(log, "count", query, "--by", "ip")

    assert 370 == [message["fields"].get("user") for message in objects(read.stdout)].count("root")
    assert ["10.0.0.7", "370"] in table(counted)
    assert 90 == client.fields(query).unmatched
    for ended in (read, counted):
        assert "note: 90 messages did not fit" in ended.stderr
        assert "hint: No message has a field rhost" in ended.stderr


def test_the_client_has_hints_and_the_position_of_an_error(client):
    """A query that is passed by name is a field, which deserves a warning."""
    with pytest.warns(HintWarning, match="level=error"):
        assert [] == list(results := client.read("level:error"))
    assert results.hint == client.count("level:error").hint == client.fields("level:error").hint
    with pytest.warns(HintWarning, match="without a name"):
        list(client.read(query="status>=500"))
    with pytest.raises(RefusedError) as refused:
        client.count("disk ) full")
    assert 5 == refused.value.position


def test_counts_have_groups_and_statistics(log, client):
    """`level` is the normalised level, as in a query."""
    [step] = client.count("service=web", by="level", of="took_ms", percentiles=[50], since=timedelta(days=10)).steps
    header, *rows = table(run(log, "count", "service=web", "--by", "level", "--of", "took_ms"))

    assert step.time is None
    assert {"info": 300, "warn": 151} == step.by
    assert 900 == step.stats["max"]
    assert pytest.approx(200, rel=0.02) == step.stats_by["warn"]["p50"]
    assert [("info", "750"), ("warn", "65900")] == [(row[0], row[header.index("sum")]) for row in rows]
    assert {"info", "warning", "40"} == client.count("service=web", by='"level"').steps[0].by.keys()
    assert "has a number" in run(log, "count", "service=sshd", "--of", "took_ms").stderr


def test_days_begin_at_midnight_in_the_time_zone(log):
    """The day on which summer time begins has 23 hours."""
    store_spread(url(log), [{"_msg": "hourly"}] * 47, datetime(2024, 3, 30, 23, tzinfo=UTC).timestamp(), 3_600)
    arguments = ("count", "hourly", "--step", "1d", "--tz", "Europe/Berlin")

    assert [["2024-03-31T00:00:00+01:00", "23"], ["2024-04-01T00:00:00+02:00", "24"]] == table(run(log, *arguments))[1:]
    assert [23, 24] == [step["messages"] for step in objects(run(log, *arguments, "-o", "ndjson").stdout)]


def test_fields_have_their_top_values(log, client):
    """As a table, as JSON and in Python."""
    assert ["status", "151", "500 (100), 503 (51)"] in table(run(log, "fields", "status>=500"))
    assert 151 == json.loads(run(log, "fields", "status>=500", "-o", "json").stdout)["messages"]
    assert {"apache": 595, "hadoop": 150} == client.fields("level=error", top=2).fields["service"].values


@pytest.mark.parametrize("lines", [1, 2, 5])
def test_context_is_what_grep_would_show(log, client, lines):
    """Each message once, with a separator where some are left out; in both orders, and as they arrive."""
    hits, word = sorted(random.Random(lines).sample(range(5, 75), 12)), f"needle{lines}"
    position = client.position()
    client.send_many(f"{at} {word if at in hits else 'hay'}" for at in range(80))
    near = [at for at in range(80) if any(abs(at - hit) <= lines for hit in hits)]
    expected = [(at, at not in hits, at != near[0] and at - 1 not in near) for at in near]

    def numbers_and_marks(messages):
        return [(int(message["msg"].split()[0]), "context" in message, "gap" in message) for message in messages]

    assert expected == numbers_and_marks(objects(run(log, "read", word, f"-C{lines}", "-o", "ndjson").stdout))
    assert expected == numbers_and_marks(objects(run(log, "tail", word, "-n12", f"-C{lines}", "-o", "ndjson").stdout))
    arriving = arriving_context(client.page_since, position, {"q": word}, lines)
    assert expected == numbers_and_marks(itertools.islice(arriving, len(near)))
    backwards = client.read(word, context_lines=lines, newest_first=True)
    assert [row[:2] for row in expected[::-1]] == [(int(one.text.split()[0]), one.context) for one in backwards]
    marks = [line[:2] for line in run(log, "read", word, "-C", str(lines)).stdout.splitlines()]
    assert len(hits) == marks.count("> ")
    assert sum(gap for *_, gap in expected) == marks.count("--")


def test_following_applies_the_query(log, client):
    """`tail -f` and the client."""
    client.send("followed first")
    followed = client.follow("-noise followed")
    arguments = command(log, "tail", "-f", "-noise followed")
    with subprocess.Popen(arguments, cwd=ROOT, stdout=subprocess.PIPE, text=True) as tail:
        try:
            assert "followed first" in tail.stdout.readline()
            client.send_many(["followed noise", "something else", "followed second"])
            assert "followed second" in tail.stdout.readline()
        finally:
            tail.kill()
    assert "followed second" == next(followed).text


def test_following_without_old_messages_shows_the_hint(log):
    """Else a mistyped filter would wait in silence."""
    arguments = command(log, "tail", "-f", "-n", "0", "level:error")
    with subprocess.Popen(arguments, cwd=ROOT, stderr=subprocess.PIPE, text=True) as tail:
        try:
            assert "colon" in tail.stderr.readline()
        finally:
            tail.kill()


def test_a_terminal_gets_bars_progress_and_highlights(log):
    """The bars are in proportion."""
    counted = on_terminal(log, "count", "service=web", "--by", "level")

    assert [40, 20] == [line.count("█") for line in counted.splitlines() if "█" in line]
    assert "searching" in counted
    assert "\x1b[1maborted\x1b[0m" in on_terminal(log, "read", "ABORTED")
