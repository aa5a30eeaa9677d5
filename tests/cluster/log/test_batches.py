"""Concurrent batches on a real cluster; chaos/test_mixed.py kills nodes under large ones."""

import json
import uuid
from concurrent.futures import ThreadPoolExecutor

from scripts.client import Client
from tests.support.http_client import client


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

        assert 1_999 == len(expected)
        assert expected == {message.id: message.text for message in api.read(contains=prefix)}
