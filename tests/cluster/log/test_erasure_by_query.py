"""Erasure by query and `erasable`, on a real cluster."""

import os
import pty
import secrets
import subprocess

import pytest

from common import ids
from scripts.client import Client, RefusedError
from scripts.launcher.background_processes import ROOT
from tests.support.cluster.stored_files import files_with
from tests.support.clusters import compact_all, running_cluster
from tests.support.commands import command, objects, run, url
from tests.support.nodes.journals import sealed_texts
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    """A cluster whose topic `audit` is not erasable."""
    more = "[topics.web]\n[topics.audit]\nerasable = false\n"
    with running_cluster(tmp_path_factory.mktemp("erasure"), engine="embedded", more=more) as cluster:
        yield cluster


@pytest.fixture
def client(log):
    """A client for all topics."""
    with Client(url(log)) as client:
        yield client


def compacted_texts(log):
    """The texts in the segments of all nodes after a compaction."""
    compact_all(log)
    while None in (texts := [sealed_texts(log.journal(number)) for number in (1, 2, 3)]):
        pass  # a file was replaced meanwhile
    return str(texts)


def test_a_person_is_forgotten_except_in_a_protected_topic(log, client):
    """The messages are sealed or not. Afterwards no journal, segment or log has the name, not even from the query."""
    name = secrets.token_hex()
    query = f"user={name} OR audited"
    protected = client.in_topic("audit").send("audited")
    client.in_topic("web").send_many([(f"visit of {name}", {"user": name})] * 1_100 + ["it stays"])
    eventually(lambda: name in compacted_texts(log))
    client.send(f"a post of {name}", user=name)

    with pytest.raises(RefusedError, match=r"403.*audit.*erasable = false"):
        client.erase(protected)
    refused = run(log, "erase", "--query", query, "--yes")
    assert 1 == refused.returncode
    assert "--topic default,web" in refused.stderr
    assert "1 in audit (not erasable)" in refused.stdout
    narrowed = ("erase", "--query", query, "--topic", "default,web")
    assert 1 == run(log, *narrowed).returncode  # there is no terminal
    assert 1_102 == client.count(query).messages

    done = run(log, *narrowed, "--yes")

    assert 0 == done.returncode
    assert "erased 1,101 messages" == done.stdout.splitlines()[-1]
    assert "of 1,101" in done.stderr
    assert ["audited", "it stays"] == [message.text for message in client.read(f"{query} OR stays")]
    assert 0 == run(log, *narrowed).returncode
    record = objects(run(log, "erase", "--list", "-o", "ndjson").stdout)[0]
    assert "complete" == record["state"]
    assert ["default", "web"] == record["topics"]
    assert 1_101 == record["erased"]
    assert "default,web\t1101\t1101" in run(log, "erase", "--list").stdout
    with pytest.raises(RefusedError, match="404"):
        client.erase(record["id"])
    eventually(lambda: name not in compacted_texts(log))
    eventually(lambda: not files_with(log, name))


@pytest.mark.parametrize(("answer", "code", "left"), [(b"n\n", 1, 2), (b"y\n", 0, 1)])
def test_a_terminal_is_asked_and_confirms_only_the_preview(log, client, answer, code, left):
    """A message that arrives during the question stays."""
    name = secrets.token_hex()
    client.send(name)
    keyboard, terminal = pty.openpty()
    arguments = command(log, "erase", "--query", name)
    with subprocess.Popen(arguments, cwd=ROOT, stdin=terminal, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert name in process.stdout.readline()
            client.send(name)
        finally:
            os.write(keyboard, answer)
        process.communicate(timeout=60)
    os.close(keyboard)
    os.close(terminal)

    assert code == process.returncode
    assert left == client.count(name).messages


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        ([], 2),
        (["--query", "user=ada", "host=a", "--yes"], 2),
        (["--query", "user=ada", "--query", "host=a", "--yes"], 2),
        (["--query", "user=ada", "--from", "", "--yes"], 2),
        (["--query", "", "--yes"], 1),
        (["--query", "-user=ada", "--topic", "default", "--yes"], 1),
    ],
)
def test_a_command_that_may_be_a_mistake_erases_nothing(log, client, arguments, code):
    """A missing quote or an empty variable must not widen an erasure."""
    kept = [client.send("kept", user=user) for user in ("ada", "bob")]

    assert code == run(log, "erase", *arguments).returncode
    assert ["kept", "kept"] == [client.get(message_id).text for message_id in kept]


def test_one_command_repeats_the_erasures_in_a_file(log, client, tmp_path):
    """The file may have more ids than one request, repeated ids and unknown ones. A wrong file erases nothing."""
    word = secrets.token_hex()
    client.send_many([word] * 1_101)
    kept, *erased = [message.id for message in client.read(word)]
    unknown = ids.new_id()
    file = tmp_path / "erased.txt"

    file.write_text("\n".join([*erased, "user=ada"]))
    wrong = run(log, "erase", "--ids", str(file))
    assert wrong.returncode == 2
    assert "line 1101" in wrong.stderr
    file.write_text("\r\n".join([*erased, "", erased[0].upper(), unknown]))
    assert run(log, "erase", "--ids", str(file), "--at-most", "1100").returncode == 1
    assert client.count(word).messages == 1_101

    (result,) = objects(run(log, "erase", "--ids", str(file), "-o", "ndjson").stdout)
    assert result["erased"] == 1_100
    assert result["unknown"] == [unknown]
    assert [message.id for message in client.read(word)] == [kept]
