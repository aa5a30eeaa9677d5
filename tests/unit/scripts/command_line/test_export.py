"""Tests of `threefold export`: the export and the import of all messages."""

import asyncio
import json
import random
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from common import config, ids
from common.client.log_client import RetryPolicy
from common.errors import FatalError, RequestError
from common.protocol.log_message import MESSAGE_BYTES, Message, canonical
from common.protocol.requests_and_replies import PAGE_MESSAGES
from facade.client.client import Client
from facade.greenlet_scheduler import Scheduler
from facade.ingest.filters.secret_search import MASK
from registry.service_directory import Directory
from scripts.command_line.admin import export
from tests.support.commands import objects, threefold
from tests.support.memory_node import MemoryNode, register_nodes
from tests.support.memory_transport import MemoryTransport
from tests.support.nodes.entries import bare

NODE, REGISTRY = "node:1", "registry:1"


class World:
    """A node and a registry in memory, and a client of both."""

    def __init__(self):
        self.node = MemoryNode(NODE)
        directory = Directory({}, {}, clock=lambda: 0.0)  # no lease expires
        asyncio.run(register_nodes(directory, [NODE]))
        self.transport = MemoryTransport({NODE: self.node.handle, REGISTRY: directory.handle})
        self.client = Client(Scheduler(), self.transport, [REGISTRY], RetryPolicy(1.0, 1.0, rounds=1))
        self.counts = []

    def export(self):
        """Export everything; returns the text."""
        written = []
        assert export.export_lines(self.client, written.append, self.counts.append) == len(written)
        return "".join(written)

    def load(self, text):
        """Import a text; returns the number of messages."""
        return export.import_lines(self.client, text.splitlines(), self.counts.append)


def line(message_id, text):
    """One line of an export."""
    return json.dumps({"id": message_id, "msg": text})


def test_an_import_restores_what_was_exported():
    """All messages of several pages are restored in order, whatever their text; repeating the import adds none."""
    one, two = World(), World()
    texts = ["plain", 'quoted "é" \n 😀 \x00', "x" * MESSAGE_BYTES, *map(str, range(2 * PAGE_MESSAGES))]
    entries = [
        *(Message(ids.new_id(), text) for text in texts),
        Message(ids.new_id(), "x", '{"é":"\\"","n":1.5,"on":true}'),
    ]
    asyncio.run(one.node.store(random.Random(1).sample(entries, len(entries))))
    exported = one.export()

    assert len(entries) == two.load(exported) == two.load(exported)
    assert entries == bare(asyncio.run(two.node.journal.read("", 10_000)).entries)
    assert exported == two.export()
    first = json.loads(exported.splitlines()[0])
    assert ["id", "time", "msg"] == list(first)
    assert {"é": '"', "n": 1.5, "on": True} == json.loads(exported.splitlines()[-1])["fields"]
    assert first["time"].endswith("Z")
    for world in (one, two):  # the progress
        assert sorted(world.counts[:3]) == world.counts[:3]
        assert len(entries) == world.counts[-1]


def test_no_request_can_time_out_while_an_import_waits_for_its_input():
    scheduler = Scheduler()
    in_flight = []
    total = (export.SENDERS + 1) * export.BATCH_MESSAGES

    def append_all(batch):
        in_flight.append(batch)
        scheduler.sleep(0.01)
        in_flight.remove(batch)
        return [NODE] * len(batch)

    def lines():
        for _ in range(total):
            assert not in_flight
            yield line(ids.new_id(), "x")

    assert total == export.import_lines(SimpleNamespace(scheduler=scheduler, append_all=append_all), lines())


@pytest.mark.parametrize(
    ("wrong", "error"),
    [
        (b"id,time,msg", "line 3 is not a valid message: JSON is malformed"),
        (b"{", r"line 3 is not a valid message: Input data was truncated \(`jq -c \.` puts"),
        (b"3", "line 3 is not a valid message: Expected `object | array`"),
        (b'{"msg": "x"}', "line 3 is not a valid message: Object missing required field `id`"),
        (b'{"id": "1", "msg": "x"}', r"line 3 is not a valid message: a string in an invalid format - at `\$.id`"),
        (
            line(ids.new_id(), "x" * (MESSAGE_BYTES + 1)),
            "line 3 is not a valid message: Expected `str` of length <= 65536",
        ),
        (b'{"id": "01a20c21-40b9-743e-8cff-65c316df4a96", "msg": "\xe9"}', "line 3 is not UTF-8"),
    ],
)
def test_an_invalid_line_is_named(wrong, error):
    """The error has the number of the line, the reason, and an example; empty lines count, and are ignored."""
    lines = [line(ids.new_id(), "fine"), "", wrong]
    with pytest.raises(FatalError, match=rf"{error}.*; expected a line of an export, like \{{\"id\": \"01a2"):
        export.import_lines(World().client, lines)


def test_a_json_array_is_imported_too(capsys):
    """`threefold -o json read` prints one. Messages that retention will remove are named, the first of them."""
    old, new = ids.first_id(ids.now_ms() - 10_000), ids.new_id()
    lines = [f"[{line(old, 'old')}, {line(new, 'new')}]", line(ids.first_id(1), "older")]

    assert 3 == export.import_lines(World().client, lines, declared={"": ids.first_id(ids.now_ms() - 5_000)})
    [warning] = capsys.readouterr().err.splitlines()
    assert f"line 1 is from {ids.time_text(old)}: that is older than retention_days" in warning


def test_an_export_and_an_import_keep_topics(capsys):
    """Internal topics are not exported. Each topic is compared with its own retention."""
    one, two = World(), World()
    entries = [Message(ids.new_id(), "text", topic=topic) for topic in ("", "audit", "debug", "_internal")]
    asyncio.run(one.node.store(entries))
    lines = one.export().splitlines()
    export.import_lines(two.client, lines, declared={"audit": "", "debug": ids.new_id()})

    assert [None, "audit", "debug"] == [json.loads(text).get("topic") for text in lines]
    assert entries[:3] == bare(asyncio.run(two.node.journal.read("", 10)).entries)
    assert capsys.readouterr().err.startswith("line 3 is from")


def test_the_topic_of_an_import_is_only_for_lines_that_name_none():
    """A line may also name `default`, as the output of `read` does."""
    world, named = World(), [{}, {"topic": "default"}, {"topic": "debug"}]
    lines = [json.dumps({"id": ids.new_id(), "msg": "x", **topic}) for topic in named]
    export.import_lines(world.client, lines, topic="audit", declared={"audit": "", "debug": ""})

    assert ["audit", "", "debug"] == [entry.topic for entry in asyncio.run(world.node.journal.read("", 10)).entries]


@pytest.mark.parametrize("topic", ["other", "Audit", "_erasures"])
def test_an_undeclared_topic_stops_an_import(topic):
    """Its messages would get other readers and other limits in `default`."""
    world, lines = World(), [json.dumps({"id": ids.new_id(), "msg": "x", "topic": topic})]
    with pytest.raises(FatalError, match=rf"line 1: the topic '{topic}' is not declared .*default, audit"):
        export.import_lines(world.client, lines, declared={"audit": ""})
    assert "" == world.export()


def test_a_cluster_that_does_not_answer_is_an_error():
    """The error has the number of messages so far, and says that an import can be repeated."""
    world = World()
    world.transport.kill(NODE)
    with pytest.raises(FatalError, match="the export stopped after 0 messages: no logging node could serve"):
        world.export()
    with pytest.raises(FatalError, match="the import stopped after 0 messages and is safe to repeat: no logging node"):
        world.load(line(ids.new_id(), "x"))


def test_an_import_that_has_rejections_fails_with_both_numbers(monkeypatch):
    world = World()
    monkeypatch.setattr(world.client, "append_all", lambda _batch: [None, RequestError("too old"), None])
    with pytest.raises(FatalError, match="imported 2 messages, but 1 were rejected; first reason: too old"):
        world.load(line(ids.new_id(), "x"))


def test_an_import_warns_by_the_limit_in_force_and_not_by_the_configured_one(monkeypatch):
    in_force = SimpleNamespace(retention_days={"": 2, "paused": 0}.get)
    monkeypatch.setattr(export, "StatusCollector", lambda *_, **_options: in_force)
    monkeypatch.setattr(ids, "now_ms", lambda: 10 * 86_400_000)
    settings = config.check({"storage": {"retention_days": 1}, "topics": {"paused": {"retention_days": 1}}})
    assert {"": ids.first_id(8 * 86_400_000), "paused": ""} == export._lowest_retained_ids(None, settings)


@pytest.fixture
def command(tmp_path, monkeypatch):
    """Runs a command on a cluster in memory that has the topics `audit` and `web`."""
    (tmp_path / "config.toml").write_text("[topics.audit]\n[topics.web]")
    client = World().client
    monkeypatch.setattr(export, "connected", lambda *_: nullcontext(client))
    monkeypatch.setattr("scripts.shared.data_folder_selection.select", lambda *_: None)
    return lambda *arguments, stdin="": threefold(
        *arguments, stdin=stdin, THREEFOLD_CONFIG=str(tmp_path / "config.toml")
    )


def test_the_commands_import_into_a_topic_and_export_some_topics(command):
    for topic in ("audit", "web", "default"):
        command("import", "--topic", topic, stdin=line(ids.new_id(), topic))
    assert ["audit", "default"] == [
        line["msg"] for line in objects(command("export", "--topic", "default,audit").stdout)
    ]
    assert 3 == len(objects(command("export").stdout))


@pytest.mark.parametrize(
    ("name", "topic"), [("export", "audits"), ("export", ""), ("import", "audits"), ("import", "")]
)
def test_a_mistyped_or_empty_topic_is_wrong_usage(command, name, topic):
    assert 2 == command(name, "--topic", topic).returncode


def test_a_number_keeps_its_spelling_in_an_array_whose_other_messages_have_none():
    world = World()
    spelled = f'{{"id": "{ids.first_id(2)}", "msg": "b", "fields": {{"price": 19.90}}}}'
    world.load(f"[{line(ids.first_id(1), 'a')}, {spelled}]")
    assert "19.90" in world.export()


def test_only_a_line_that_ends_early_gets_the_advice_to_use_jq():
    with pytest.raises(FatalError) as raised:
        World().load("id,time,msg")
    assert "jq" not in str(raised.value)


def test_an_empty_declared_topic_and_an_undeclared_one_with_messages_can_be_exported(command, tmp_path):
    assert 0 == command("export", "--topic", "web").returncode
    command("import", "--topic", "web", stdin=line(ids.new_id(), "kept"))
    (tmp_path / "config.toml").write_text("[topics.audit]")
    assert ["kept"] == [message["msg"] for message in objects(command("export", "--topic", "web").stdout)]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ("", "email=ada password=*masked-v1*"),
        ('mask_keys = ["email"]', f"email={MASK} password=*masked-v1*"),
        ("mask_secrets = false", "email=ada password=hunter2"),
    ],
)
def test_an_import_applies_the_masks_of_storage_to_any_topic(command, tmp_path, settings, expected):
    (tmp_path / "config.toml").write_text(f"[topics.web]\n[storage]\n{settings}")

    command("import", "--topic", "web", stdin=line(ids.new_id(), "email=ada password=hunter2"))

    assert [expected] == [message["msg"] for message in objects(command("export").stdout)]


def test_an_import_warns_of_an_entry_that_the_masks_have_not_seen_whole(command):
    first, second = (
        json.dumps({"id": ids.id_at(10**18, number), "msg": "text ", "fields": {"threefold.part": f"{number}/2"}})
        for number in (1, 2)
    )

    assert "lacks parts of a long entry" in command("import", stdin=second).stderr
    assert "warning" not in command("import", stdin=f"{second}\n{first}").stderr


def test_an_import_applies_the_masks_of_each_topic(command, tmp_path):
    (tmp_path / "config.toml").write_text('storage.mask_secrets = false\n[topics.web]\nmask_keys = ["password"]')
    notes = {"threefold.layout": "app;;{'msg$Tpassword':$r}", "threefold.remainder": "4711.50"}
    given = [
        {"msg": "login password=hunter2", "topic": "web"},
        {"msg": "pushed", "fields": {"app": "a", "password": 4711.5, **notes}, "topic": "web"},
        {"msg": "harmless", "fields": {"n": 1}, "topic": "web"},
        {"msg": "password=public"},
        {"msg": "password=cart:4711", "fields": {"collector.service": "cart"}, "topic": "web"},
    ]
    lines = [{"id": ids.first_id(number), **message} for number, message in enumerate(given, 1)]

    command("import", stdin="\n".join(map(json.dumps, lines)))

    lines[0]["msg"] = f"login password={MASK}"
    lines[1]["fields"] = {"app": "a", "password": MASK, "threefold.layout": "app;;{'msg$Tpassword$s}"}
    lines[4]["msg"] = f"password={MASK}"
    assert [line | {"time": ids.time_text(line["id"])} for line in lines] == objects(command("export").stdout)


def test_the_help_lists_the_option_for_a_data_folder(command):
    assert 1 == command("export", "--help").stdout.count("--data")


@pytest.mark.parametrize("text", ['a, "b": [c] \\ / \x00\x08\x1f\n', "\x7f", "é 😀 \u2028"])
def test_a_line_is_spelled_as_the_json_module_spells_it(text):
    fields = {text: text, "large": 10**30, "small": 1e-07, "round": 1e16, "one": 1.0, "flag": True}
    entry = Message(ids.new_id(), text, canonical(fields))
    written = []
    export.export_lines(SimpleNamespace(page=lambda _: SimpleNamespace(entries=[entry], next=None)), written.append)

    expected = {"id": entry.id, "time": ids.time_text(entry.id), "msg": text, "fields": fields}
    assert [json.dumps(expected) + "\n"] == written
