"""Large batches on real clusters: they are packed, stored as blocks, and as safe as single messages."""

import itertools
import json
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

from nodes.storage.maintenance.backup import manifest_of
from scripts.client import Client
from tests.chaos.convergence import converge, differing
from tests.cluster.log.test_retention import query
from tests.support.clusters import quiet, running_cluster
from tests.support.http_client import client
from tests.support.waiting import eventually


def post_batch(http, name, count):
    """Post records without keys; returns the status, and their texts."""
    texts = [f"{name} {number}" for number in range(count)]
    body = "".join(json.dumps({"log": text, "n": number}) + "\n" for number, text in enumerate(texts)).encode()
    reply = http.call("POST", "/v1/messages?msg_field=log", body, {"Content-Type": "application/x-ndjson"})
    return reply.status, texts


def test_batches_survive_the_death_of_two_nodes(tmp_path):
    """Every acknowledged record is stored once, also at the nodes that return, and all nodes seal."""
    with running_cluster(tmp_path, engine="embedded", more="[storage]\nsegment_records = 3000\n") as cluster:
        address, acknowledged, done = cluster.settings.facade.address, [], threading.Event()

        def send(sender):
            with client(address) as http:
                for number in itertools.takewhile(lambda _: not done.wait(0.2), itertools.count()):
                    status, texts = post_batch(http, f"{sender}-{number}", 1_200)
                    acknowledged.extend([texts] if status == 200 else [])

        def four_more():
            count = len(acknowledged)
            eventually(lambda: len(acknowledged) >= count + 4)

        with ThreadPoolExecutor(2) as pool:
            senders = [pool.submit(send, sender) for sender in "ab"]
            try:
                eventually(lambda: query(cluster, 3, "SELECT 1 FROM blocks"))
                four_more()
                cluster.kill([1, 2])
                four_more()
            finally:
                done.set()
            for sender in senders:
                sender.result()
        cluster.start([1, 2], quiet)
        converge(cluster)
        with client(address) as http:
            texts = http.read()

        assert len(texts) == len(set(texts))
        assert set(texts) >= set(itertools.chain(*acknowledged))
        assert 0 == differing(cluster, set(texts))
        eventually(lambda: all(manifest_of(cluster.journal(number)).segments for number in (1, 2, 3)))


def test_concurrent_small_batches_each_get_their_own_answer(embedded_cluster):
    """With and without keys, beside batches with an invalid message or a key that is taken."""
    cluster, prefix = embedded_cluster, uuid.uuid4().hex

    def send(sender):
        texts = [f"{prefix} {sender} {number}" for number in range(100)]
        messages = [{"msg": text} | ({"key": text.replace(" ", "-")} if sender % 2 else {}) for text in texts]
        if sender in faults:
            messages[7] |= faults[sender]
        with client(cluster.settings.facade.address) as http:
            reply = http.call(
                "POST", "/v1/messages", json.dumps(messages).encode(), {"Content-Type": "application/json"}
            )
        results = reply.document["results"]
        assert ((400, [7]) if sender in faults else (200, [])) == (
            reply.status,
            [one["index"] for one in results if "index" in one],
        )
        return {result["id"]: text for result, text in zip(results, texts, strict=True) if "index" not in result}

    faults = {4: {"msg": ""}, 9: {"key": prefix}}
    with Client(cluster.settings.facade.address) as api, ThreadPoolExecutor(20) as pool:
        expected = {api.send(f"{prefix} first", key=prefix): f"{prefix} first"}
        for stored in pool.map(send, range(20)):
            expected |= stored

        assert (1_999, expected) == (len(expected), {message.id: message.text for message in api.read(contains=prefix)})
