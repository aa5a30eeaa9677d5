"""The topic of alerts has the format of release 0.3.0, so its data opens, and its evaluator can take over."""

import json

from common.client.discovery import Discovery
from common.client.log import LogClient
from common.client.object_kinds import RULES
from common.protocol.content import Message
from common.protocol.messages import LookupResult
from nodes.alerts.service import POLICY
from nodes.alerts.store import AlertStore
from tests.support.alert_world import AlertWorld, new_id, now_ms
from tests.support.memory_transport import AsyncMemoryTransport
from tests.support.virtual_time import in_virtual_time

# As 0.3.0 has written them.
VERSION = "01a3185c-5000-7000-8000-000000000001"
RULE = (
    '{"type":"rule","name":"r","version":"@","rule":{"name":"r","query":"boom","search":["boom",[],""],'
    '"notify":["ops"],"by":["host"]},"origin":"@","position":"","made_ms":0,"revision":"","changed_at":"",'
    '"muted_until_ms":0,"by_changed_ms":0}'
).replace("@", VERSION)
COMMIT = (
    '{"progress":[{"name":"r","origin":"@","version":"@","position":"p","state":{"groups":[[["db"],0,[],0,0,"",0,'
    'false,0,["m1"]]],"windows":{}}}],"parcels":[{"notification":{"id":"n","rule":"r","kind":"any",'
    '"occasion":"firing","made_ms":1,"group":["web"],"witnesses":["m2"]},"origin":"@","destination":"ops"}]}'
).replace("@", VERSION)
CHUNK = {"type": "part", "commit": VERSION, "number": 0, "parts": 1, "text": COMMIT}


@in_virtual_time
async def test_a_rule_and_a_commit_are_read_and_written_unchanged():
    async def registry(request):
        return LookupResult(name=request.name, values=("log:2",))

    log = AlertWorld().logs["a"]
    log.append([Message(new_id(), text, topic=RULES.topic) for text in (RULE, json.dumps(CHUNK, separators=",:"))])
    transport = AsyncMemoryTransport({"registry:1": registry, "log:2": log.handle})
    store = AlertStore(LogClient(Discovery(transport, ["registry:1"]), POLICY, None), now_ms)
    await store.compact(await store.read())

    rule, chunk = (message.msg for message in log.between(internal=True))
    assert RULE == rule == RULES.encode(store.rules["r"])
    assert CHUNK == json.loads(chunk) | {"commit": VERSION}
    assert {(("r", ("db",)), "m1"), (("r", ("web",)), "m2")} == store.sources
