"""Upgrades of a real cluster under load. EARLIER=COMMIT and ENGINE=hazelcast in the environment try others."""

import json
import os
from contextlib import contextmanager
from dataclasses import asdict, replace

import psutil
import pytest

from common.errors import FatalError, PeerError
from common.protocol.admin import Compact
from common.protocol.messages import Append, Appended, Ping
from common.topics import NOT_USABLE
from nodes.storage.maintenance.migrations import must_be_converted
from scripts.client import Client
from scripts.client.keys import new_keys
from scripts.client.messages import message_line
from scripts.cluster import Cluster, Part
from scripts.launcher import processes
from scripts.launcher.ports import free_addresses, write_config
from tests.chaos import checker, convergence
from tests.chaos.checker import WriteOutcome
from tests.chaos.recorder import FULL, ONE_SLOW_WRITER, Recorder
from tests.cluster.log.test_batches import post_batch
from tests.cluster.log.test_retention import query, ship
from tests.support.clusters import compact_all, fill, quiet, up_until_killed, wait_for_all_nodes
from tests.support.http_client import client
from tests.support.nodes.journals import execute, numbered_entries, packed_of
from tests.support.processes import run_on_cluster, run_program
from tests.support.receiver import Receiver
from tests.support.stock_client import stock_map, wait_for_members
from tests.support.versions import checkout_of, unpack
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("git")

LOAD = replace(FULL, writers=2, write_every_s=0.1, look_pause_s=0.2, read_pause_s=1.0, curl=False)
TOPICS = "[topics.audit]\nerasable = false\n"
ORDER = ["registry-1", "registry-2", "logging-1", "logging-2", "logging-3", "messages-1", "facade-2"]


class MixedCluster(Cluster):
    """A cluster with two registries and two facades, whose processes run an earlier version unless they are `new`."""

    def __init__(self, folder, commit, engine, more=""):
        write_config(path := folder / "config.toml", registries=2, more=more)
        earlier, (address,) = checkout_of(commit, folder), free_addresses(1)
        second = Part("facade-2", address, ("facade", "--port", address.rpartition(":")[2], "--config", str(path)))
        self.new, self.earlier = set(), ("env", f"--chdir={earlier}")
        super().__init__(
            path,
            engine=engine,
            more=[second],
            within=lambda part: () if part.name in self.new else self.earlier,
        )

    def part(self, name):
        return next(part for part in self.parts if part.name == name)

    def switch(self, *names):
        """Restart processes with the other version, one after the other."""
        for name in names:
            self.new ^= {name}
            self.restart(name)

    def restart(self, *names):
        """Restart processes one after the other."""
        for name in names:
            processes.end([self.process(part := self.part(name))], psutil.Process.terminate)
            self.up(quiet)
            assert (name in self.new) == (self.process(part).cwd() == str(processes.ROOT))


def post_with_keys(http, attempt):
    """The ids of two keyed messages, which versions convert differently."""
    bodies = {"/facade": {"msg": "keyed", "attempt": attempt}, "/v1/messages?msg_field=log": {"log": "keyed\n"}}
    replies = [
        http.call(
            "POST", path, json.dumps(body).encode(), {"Content-Type": "application/json", "Idempotency-Key": path}
        )
        for path, body in bodies.items()
    ]
    assert [200, 201] == [reply.status for reply in replies]
    return replies[0].document["uuid"], replies[1].document["id"]


@pytest.mark.parametrize("earlier", os.environ.get("EARLIER", "b5032b9 50c0d90").split())
def test_a_cluster_is_upgraded_and_taken_back_without_a_failed_request(tmp_path, earlier):
    """Clients use the facade that is not restarted, as behind a load balancer. Keyed retries are replayed."""
    mixed = MixedCluster(tmp_path, earlier, os.environ.get("ENGINE", "embedded"))
    first, second = (Recorder(part.address, name, LOAD) for name, part in zip("ab", mixed.parts[-2:], strict=True))
    with up_until_killed(mixed), client(second.address) as http:
        keyed = post_with_keys(http, 1)
        with first.running():
            mixed.switch(*ORDER)
        assert keyed == post_with_keys(http, 2)
        with second.running():
            if earlier == "50c0d90":  # erasing waits for its last process
                refused = http.call("DELETE", f"/v1/messages/{keyed[0]}")
                assert (503, True) == (refused.status, "earlier version" in refused.document["message"])
            else:
                with Client(second.address) as eraser:
                    eraser.erase(keyed[0])
            mixed.switch("facade")
            with Client(second.address) as reader:
                assert reader.page_since("", {"contains": first.writes[0].text, "wait": "9"})["messages"]
            mixed.switch("facade", *reversed(ORDER[:-1]))
            if earlier != "50c0d90":  # the new facade with old nodes
                paths = ("/v1/counts?by=level", "/v1/messages?since=&contains=a", "/v1/cluster")
                assert {200} == {http.call("GET", path).status for path in paths}
            queries = (
                "/v1/messages?q=-a",
                "/v1/counts?of=n",
                "/v1/counts?by=@shape(a)",
                "/v1/fields",
                "/v1/patterns",
            )  # need a new node
            assert all("finish the upgrade" in http.call("GET", path).document["message"] for path in queries)
            mixed.switch("logging-1")  # what the earlier version has written since is not taken for damage
            eventually(lambda: {200} == {http.call("GET", path).status for path in queries})  # it may be fenced
        second.read(http)
        differing = convergence.differing(mixed, set(second.reads[-1].texts))
    reads = [
        replace(read, texts=[text for text in read.texts if not text.startswith("keyed")])
        for read in first.reads + second.reads
    ]
    verdict = checker.check(first.writes + second.writes, reads)

    assert [] == first.errors + second.errors + first.missing + second.missing
    assert not any([differing, *asdict(verdict.broken).values()]), verdict
    assert verdict.acknowledged > 50


def test_large_fields_wait_for_the_last_process_of_an_earlier_version(tmp_path):
    """Until then records are truncated and messages refused, by old and new nodes alike. Keyed retries are replayed."""
    mixed = MixedCluster(tmp_path, "b5032b9", "embedded")
    mixed.new.add("facade-2")
    shipped = "/v1/messages?msg_field=msg&key_field=key"

    def post(http, path, **members):
        body = json.dumps({"msg": "large", **members}).encode()
        return http.call("POST", path, body, {"Content-Type": "application/json"})

    with up_until_killed(mixed), client(mixed.parts[-2].address) as old, client(mixed.parts[-1].address) as new:
        keyed = {"key": "k", "trace": "x" * 30_000} | {f"label-{number}": number for number in range(40)}
        first = post(old, shipped, **keyed).document
        for upgraded in ((), ORDER[:-1]):
            mixed.switch(*upgraded)
            for trace in ("x" * 30_000, "é" * 10_000):
                assert 413 == post(new, "/v1/messages", fields={"trace": trace}).status
                stored = post(new, shipped, trace=trace).document["id"]
                assert "trace" == old.call("GET", f"/v1/messages/{stored}").document["fields"]["threefold.cut"]
        assert first == post(new, shipped, **keyed).document
        mixed.switch("facade")
        eventually(lambda: post(new, "/v1/messages", fields={"trace": "x" * 30_000}).status == 201)
        assert first == post(new, shipped, **keyed).document


@pytest.mark.parametrize("earlier", ["b5032b9", "50c0d90"])
def test_large_batches_are_stored_by_old_and_new_nodes(tmp_path, earlier):
    """An old node refuses a packed batch, and gets lists from the facade. A new node unpacks one for old peers."""
    mixed, sent = MixedCluster(tmp_path, earlier, "embedded"), []
    mixed.new.add("facade-2")
    with up_until_killed(mixed), client(mixed.parts[-1].address) as http:
        for name in ("first", "second"):
            status, texts = post_batch(http, name, 2_500)
            assert 200 == status
            sent += texts
        mixed.switch("logging-1")
        batch, new_node = numbered_entries(2_500), mixed.settings.service_ips.logging_service[0]
        request = Append(entries=(), packed=packed_of(batch))
        eventually(lambda: isinstance(mixed.transport.call(new_node, request, timeout_s=30.0), Appended))
        sent += [message.msg for message in batch]

        assert sorted(sent) == sorted(http.read())
        assert 0 == convergence.differing(mixed, set(sent))


def test_a_cluster_of_wire_version_6_is_upgraded_and_gets_topics_without_a_failed_post(tmp_path):
    """An old and a new facade use old, mixed and new nodes. An import stores nothing twice, and revives nothing.

    Topics and alerts wait for the last old process; topics begin with a second rolling restart. Old positions and
    cursors work.
    """
    mixed, sent = MixedCluster(tmp_path, "4a33425", "embedded"), []
    mixed.new.add("facade-2")
    old, new = (part.address for part in mixed.parts[-2:])
    without_topics = mixed.path.read_text()
    with Receiver() as receiver, up_until_killed(mixed):
        use_both_facades(mixed, sent)
        with client(old) as http:
            position = http.call("GET", "/v1/messages?position=now").document["next"]
            cursor = http.call("GET", "/v1/messages?limit=1").document["next"]
            before = http.read()
        for upgraded in (("logging-1", "messages-1"), ("logging-2", "logging-3", "registry-1", "registry-2")):
            with posting(old, sent):
                mixed.switch(*upgraded)
            use_both_facades(mixed, sent)

        mixed.path.write_text(f'{without_topics}{TOPICS}\n[notify.ops]\nkind = "webhook"\nurl = "{receiver.url}"\n')
        with posting(old, sent):
            mixed.restart("facade-2")
        with client(new) as http:
            refused = post_to_audit(http, "too early")
            assert (503, True) == (refused.status, NOT_USABLE in refused.document["message"])
            refused = http.call("PUT", "/v1/alerts/early", b'{"query": "x", "notify": ["ops"]}')
            assert (503, True) == (refused.status, "alerts cannot be used until" in refused.document["message"])
            with posting(new, sent):
                mixed.switch("facade")
                mixed.restart("logging-1", "logging-2", "logging-3", "messages-1")
            eventually(lambda: post_to_audit(http, "audited").status == 201)
            sent.append("audited")

            assert ["audited"] == texts_from(http, "topic=audit&after", cursor)
            assert sorted({*sent} - {before[0]}) == sorted(texts_from(http, "after", cursor))
            assert {*sent} - {*before} == {*texts_from(http, "position", position)} - {*before}
            assert_an_old_node_harms_nothing(mixed, http, without_topics, sent)


@contextmanager
def posting(address, sent):
    """Post through a facade during the block. No post may fail; the texts are added to `sent`."""
    recorder = Recorder(address, f"post{len(sent)}w", replace(ONE_SLOW_WRITER, write_every_s=0.05))
    with recorder.running():
        yield
    assert ([], {WriteOutcome.OK}) == (recorder.errors, {write.outcome for write in recorder.writes})
    sent += [write.text for write in recorder.writes]


def post_to_audit(http, text):
    """The reply to a post into the topic `audit`."""
    body = json.dumps({"msg": text}).encode()
    return http.call("POST", "/v1/messages?topic=audit", body, {"Content-Type": "application/json"})


def texts_from(http, parameter, value):
    """The texts of all pages after a cursor or a position, none of which may report a loss."""
    texts, has_more = [], True
    while has_more:
        page = http.call("GET", f"/v1/messages?limit=1000&{parameter}={value}").document
        assert not page.get("truncated")
        texts += [message["msg"] for message in page["messages"]]
        value, has_more = page["next"], page.get("more", page["next"])
    return texts


def use_both_facades(mixed, sent):
    """Store, erase, export, import and read through each facade; the texts are added to `sent`."""
    for facade in mixed.parts[-2:]:
        with client(facade.address) as http, Client(facade.address) as api:
            status, texts = post_batch(http, f"batch-{len(sent)}", 300)
            keyed = [f"keyed-{len(sent)}-{number}" for number in range(300)]
            lines = list(map(message_line, new_keys(), keyed))
            assert [one["id"] for one in api.store(lines)] == [one["id"] for one in api.store(lines)]
            sent += texts + keyed
            secret = api.send("secret")
            exported = run_on_cluster(mixed, "scripts.export").stdout
            api.erase(secret)
            assert 0 == run_on_cluster(mixed, "scripts.import", stdin=exported).returncode
            paths = ("/v1/counts", "/v1/counts?by=level", "/v1/fields", "/v1/messages?position=")
            assert {200} == {status, *(http.call("GET", path).status for path in paths)}
            assert sorted(sent) == sorted(http.read())
    wait_for_all_nodes(mixed)
    assert [0, 0, 0] == [journal.repaired for journal in mixed.verify()]


def assert_an_old_node_harms_nothing(mixed, http, old_config, sent):
    """It refuses a journal with topics. With an empty one it gets no message of a topic, and serves no client."""
    new_config, part = mixed.path.read_text(), mixed.part("logging-3")
    mixed.path.write_text(old_config)
    mixed.new.remove(part.name)
    mixed.kill([3])
    with pytest.raises(FatalError, match="is a journal of format '7'"):
        mixed.start([3], quiet)
    mixed.wipe([3])
    logs = [mixed.folder / f"logs/logging-{number}.log" for number in (1, 2)]

    def refusals():
        return sum(log.read_text().count("a peer runs another version") for log in logs)

    earlier_refusals = refusals()
    with posting(mixed.parts[-1].address, sent):
        processes.start(part.arguments, mixed.folder / "logs/old.log", environ=os.environ, within=mixed.earlier)
        eventually(lambda: refusals() > earlier_refusals)
    for _ in range(6):  # each asks a random node
        assert sorted(sent) == sorted(http.read())
    assert [] == query(mixed, 3, "SELECT msg FROM messages WHERE msg = 'audited'")

    mixed.path.write_text(new_config)
    mixed.switch(part.name)
    assert 0 == convergence.differing(mixed, set(sent))
    eventually(lambda: post_to_audit(http, "again").status == 201)
    assert ["audited", "again"] == texts_from(http, "topic=audit&position", "")


def test_an_erased_text_leaves_the_map_after_an_upgrade_from_another_key_form(runtime, tmp_path):
    """50c0d90 put a partition hash into each key, so that `map.get(id)` and `map.delete(id)` look elsewhere."""
    del runtime
    mixed = MixedCluster(tmp_path, "50c0d90", "hazelcast")
    with up_until_killed(mixed), Client(mixed.settings.facade.address) as api:
        wait_for_members(mixed, 3)
        kept, secret = map(api.send, ("kept", "secret"))
        with stock_map(mixed) as the_map:
            eventually(lambda: "secret" in the_map.values())
        for name in (*ORDER, "facade"):
            mixed.switch(name)
            wait_for_members(mixed, 3)
        api.erase(secret)
        with stock_map(mixed) as the_map:
            eventually(lambda: list(the_map.values()) == ["kept"] and the_map.get(kept), timeout_s=120.0)


def test_an_earlier_version_joins_after_retention_has_decided(tmp_path):
    """It refuses cut-offs, and gets the log without them."""
    mixed = MixedCluster(tmp_path, "b5032b9", "embedded", "[storage]\nretention_gb = 0.0000001\n")
    mixed.new = {part.name for part in mixed.parts}
    with up_until_killed(mixed), client(mixed.settings.facade.address) as http:
        ship(http, [{"log": "old"}])
        http.post("new")
        mixed.kill([1])
        mixed.start([1], quiet)
        eventually(lambda: ["new"] == http.read())
        mixed.kill([3])
        mixed.wipe([3])
        mixed.new.remove("logging-3")
        mixed.start([3], quiet)
        assert [("new",)] == query(mixed, 3, "SELECT msg FROM messages")


def test_an_existing_installation_seals_only_with_consent_and_when_all_nodes_can(tmp_path):
    """Until then no node has a segment, not even a wiped one, and the earlier version opens the journals."""
    mixed, texts = MixedCluster(tmp_path, "b5032b9", "embedded"), [f"old {n}" for n in range(500)]
    mixed.new = {part.name for part in mixed.parts if not part.name.startswith("logging")}
    with up_until_killed(mixed), client(mixed.settings.facade.address) as http:

        def warns(text):
            return any(text in warning for warning in http.call("GET", "/v1/cluster").document["warnings"])

        def refusal_of(number):
            address = mixed.settings.service_ips.logging_service[number - 1]
            return mixed.transport.call(address, Compact(), timeout_s=60.0).reason

        fill(mixed, texts)
        mixed.switch("logging-1", "logging-2")
        mixed.kill([3])
        mixed.wipe([3])
        mixed.new.add("logging-3")
        mixed.start([3], quiet)
        assert all("seal = true" in refusal_of(number) for number in (1, 2, 3))
        eventually(lambda: warns("seal = true to save about"))

        mixed.switch("logging-3")  # the way back
        mixed.path.write_text(mixed.path.read_text() + "[storage]\nseal = true\n")
        mixed.kill([1, 2])
        mixed.start([1, 2], quiet)
        eventually(lambda: "cannot read segments" in refusal_of(1) and warns("cannot seal"))
        assert [] == list(mixed.folder.glob("*.segments/*"))

        mixed.switch("logging-3")
        assert [1, 1, 1] == [result.segments for result in compact_all(mixed)]
        assert texts == http.read()
        eventually(lambda: not warns("seal"))


def test_no_journal_is_converted_beside_a_version_that_cannot_be_joined(tmp_path):
    """A rolling restart from db34e4d ends at the first node, whose journal that version can still open."""
    mixed = MixedCluster(tmp_path, "db34e4d", "embedded")
    registry, _, _, own, peer, *_ = mixed.parts
    unpack("db34e4d-hazelcast", mixed.journal(1))
    execute(mixed.journal(1), "DELETE FROM meta WHERE name = 'cluster'")

    def peer_answers():
        with pytest.raises(PeerError) as raised:
            mixed.transport.call(peer.address, Ping(), timeout_s=0.2)
        return "protocol version" in str(raised.value)

    earlier = ("env", f"--chdir={tmp_path / 'db34e4d'}")
    try:
        for part in (registry, peer):
            processes.start(part.arguments, tmp_path / "logs" / part.name, environ=os.environ, within=earlier)
        eventually(peer_answers)
        assert "stop every process" in run_program(*own.arguments).stderr
    finally:
        mixed.end()
        mixed.close()

    assert must_be_converted(mixed.journal(1))
