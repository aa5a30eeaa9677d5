"""Topics in the command line, the Python client and its handler."""

import logging
import pickle

import pytest

from scripts.client import Client, Handler, RefusedError
from tests.support.commands import objects, run, url
from tests.support.host import running_host

TOPICS = ("audit", "shell", "python", "handler")


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    """A host with a topic for each test."""
    more = "".join(f"[topics.{name}]\n" for name in TOPICS)
    with running_host(tmp_path_factory.mktemp("topics"), more) as host:
        yield host


@pytest.fixture
def client(log):
    """A client for all topics."""
    with Client(url(log)) as client:
        yield client


def test_each_command_takes_a_topic(log, tmp_path):
    """The context of a match stays in the topic, too."""
    other = run(log, "send", "--field", "outside=1", "command outside").stdout.strip()
    run(log, "send", "--topic", "shell", "command one")
    run(log, "send", "--parse", "--topic", "shell", "command two")

    def printed(*arguments):
        return objects(run(log, *arguments, "--topic", "shell", "-o", "ndjson").stdout)

    for command in (["read", "two", "-C", "2"], ["tail"], ["read", "--position-file", str(tmp_path / "position")]):
        assert ["command one", "command two"] == [message["msg"] for message in printed(*command)]
    assert 2 == sum(step["messages"] for step in printed("count"))
    assert 2 == sum(pattern["messages"] for pattern in printed("patterns"))
    assert [] == printed("fields")
    assert 1 == run(log, "get", other, "--topic", "shell").returncode
    lines = run(log, "read", "--topic", "shell", "--topic", "default", "command").stdout.splitlines()
    assert ["outside=1", "@topic=shell", "@topic=shell"] == [line.split()[-1] for line in lines]
    assert "default, audit, shell" in run(log, "send", "--topic", "shel", "lost").stderr
    assert 2 == run(log, "send", "--topic", "", "lost").returncode


def test_a_client_in_a_topic_writes_and_reads_only_there(client):
    """The argument `topic` of `send` and `read` is a field."""
    inside = pickle.loads(pickle.dumps(client.in_topic("python")))  # noqa: S301 (its own bytes)
    followed = inside.follow()
    outside_id = client.send("call", topic="python")
    inside.send("call", topic="kafka")
    inside.send_many(["call"] * 300)

    assert "python" == (first := next(followed)).topic
    assert {"topic": "kafka"} == first.fields
    assert ["default"] == [message.topic for message in client.read("call", topic="python")]
    assert 301 == len(list(inside.read()))
    assert 301 == inside.count().messages
    assert 302 == client.in_topic(["python", "default"]).count("call").messages
    assert {"python": 301, "default": 1} == client.count("call", by="@topic").steps[0].by
    assert ["default", *TOPICS] == client.topics()
    with pytest.raises(RefusedError):
        inside.get(outside_id)
    with pytest.raises(ValueError, match="needs a name"):
        client.in_topic("")
    inside.close()


def test_a_handler_logs_into_the_topic_of_its_client(log, client):
    """Its own argument `topic` is a field. Without a client, that could be meant as the topic, and is refused."""
    with pytest.raises(ValueError, match="to log into a topic"):
        Handler(url(log), topic="handler")
    handler = Handler({"url": url(log), "topic": "handler"}, exit_hooks=False, topic="kafka")
    handler.handle(logging.LogRecord("app", logging.INFO, "", 0, "logged", (), None))
    handler.close()

    assert [("handler", "kafka")] == [(message.topic, message.fields["topic"]) for message in client.read("logged")]
