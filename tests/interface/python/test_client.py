"""Tests of the Python client against a real host, also while its facade is killed and comes back."""

import itertools
import logging
import subprocess
import sys
import threading
import uuid

import psutil
import pytest

from scripts.client import Client, Handler, RefusedError, UnavailableError
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.clusters import alive, quiet
from tests.support.waiting import eventually


@pytest.fixture
def url(host):
    """The URL of a facade."""
    return f"http://{host.settings.facade.address}"


@pytest.fixture
def client(url):
    """A client of it."""
    with Client(url) as made:
        yield made


def kill_facade(cluster):
    """Kill the facade, and wait until it is gone."""
    (pid,) = [status.pid for status in cluster.status() if status.spec.name == "facade"]
    facade = psutil.Process(pid)
    facade.kill()
    eventually(lambda: not alive(facade))


def test_messages_are_sent_and_read(client):
    """With their fields; a message that is not valid is an error, or the result of its own in a batch."""
    mark = uuid.uuid4().hex
    message_id = client.send("disk full", level="error", host=mark)
    sent = client.send_many(["plain", ("with fields", {"host": mark, "n": 5}), ""])

    assert ["", "", "No message provided"] == [message.error for message in sent]
    assert ["disk full", "with fields"] == [message.text for message in client.read(host=mark)]
    assert [sent[1].id] == [message.id for message in client.read(host=mark, newest_first=True, limit=1)]
    assert {"level": "error", "host": mark} == client.get(message_id).fields
    with pytest.raises(RefusedError, match="No message provided") as caught:
        client.send("")
    assert 400 == caught.value.status
    assert caught.value.may_be_stored is False


def test_any_number_of_messages_is_sent_and_read(client):
    """In batches, and page by page."""
    mark = uuid.uuid4().hex
    sent = client.send_many((f"{number}", {"host": mark}) for number in range(2_500))

    assert [message.id for message in sent] == [message.id for message in client.read(host=mark)]


def test_nothing_is_lost_or_stored_twice_while_the_facade_is_away(host, client):
    """Posts wait for its return, and a follower goes on."""
    mark, followed = uuid.uuid4().hex, []
    begin = client.send("before")  # the thread may connect after the first message
    follower = threading.Thread(
        target=lambda: followed.extend(itertools.islice(client.follow(after=begin, host=mark), 100)), daemon=True
    )
    follower.start()

    def send():
        for number in range(100):
            client.send(str(number), host=mark)

    sender = threading.Thread(target=send, daemon=True)
    sender.start()
    eventually(lambda: len(list(client.read(host=mark))) > 20)
    kill_facade(host)
    host.up(quiet)
    sender.join(60.0)
    follower.join(60.0)

    expected = [str(number) for number in range(100)]
    assert expected == [message.text for message in client.read(host=mark)]
    assert expected == [message.text for message in sorted(followed, key=lambda message: message.id)]


def test_an_error_says_whether_the_message_may_be_stored():
    """Nothing was sent to an address at which nobody listens."""
    with pytest.raises(UnavailableError, match="refused") as caught:
        Client(free_addresses(1)[0], retry_s=0.1).send("x")
    assert not caught.value.may_be_stored


def test_a_wrong_url_is_named():
    """With one that is right."""
    for wrong in ("ftp://host", "http://", "http://host:99999"):
        with pytest.raises(ValueError, match="such as http://localhost:5000, not"):
            Client(wrong)


def test_log_records_are_stored_whatever_they_hold(client):
    """Numbers that JSON does not have, names of files that are no UTF-8, and long texts."""
    service = uuid.uuid4().hex
    handler = Handler(client, service=service)
    logger = logging.getLogger(service)
    logger.addHandler(handler)
    logger.propagate = False
    logger.warning(
        "odd", extra={"ratio": float("nan"), "path": "caf\udce9", "trace": "x" * 200_000, "key": "k", "level": object()}
    )
    logger.error("y" * 100_000)
    logger.error("")
    handler.close()

    odd, *parts, empty = client.read(service=service)
    assert ("NaN", "caf\N{REPLACEMENT CHARACTER}", "k") == tuple(odd.fields[name] for name in ("ratio", "path", "key"))
    assert odd.fields["extra.level"].startswith("<object")
    assert f"trace: {'x' * 200_000}{'y' * 100_000}" == "".join(part.text for part in parts)
    assert "-" == empty.text
    assert 0 == handler.lost


PROGRAM = """
import logging, multiprocessing, os, sys
from scripts.client import Client, Handler

logging.getLogger().addHandler(Handler(Client(sys.argv[1]), retry_s=600, service=sys.argv[2]))
logging.getLogger().setLevel(logging.DEBUG)

def work(number):
    logging.info("process %d", number)

if __name__ == "__main__":
    for number in range(1_000):
        logging.warning("order %d", number, extra={"order": number})
        if number == 500:
            print("half", flush=True)
            sys.stdin.readline()
    processes = [multiprocessing.get_context("fork").Process(target=work, args=(number,)) for number in range(3)]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    if not (child := os.fork()):
        logging.info("forked")
        sys.exit()
    os.waitpid(child, 0)
    try:
        1 / 0
    except ZeroDivisionError:
        logging.exception("broken")
"""


def test_a_program_and_its_processes_log_through_a_restart_of_the_facade(host, client, url):
    """Each record is stored once, also those that were logged while no facade answered, and those of children."""
    service = uuid.uuid4().hex
    arguments = [sys.executable, "-c", PROGRAM, url, service]
    with subprocess.Popen(
        arguments, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert "half\n" == process.stdout.readline()
        kill_facade(host)
        process.stdin.write("\n")
        process.stdin.flush()
        host.up(quiet)
        _, errors = process.communicate(timeout=60.0)

    assert 0 == process.returncode
    assert [] == [line for line in errors.splitlines() if "cannot store" not in line]
    stored = list(client.read(service=service))
    assert sorted(message.fields["order"] for message in stored if "order" in message.fields) == list(range(1_000))
    others = sorted(message.text.partition("\n")[0] for message in stored if "order" not in message.fields)
    assert ["broken", "forked", "process 0", "process 1", "process 2"] == others
