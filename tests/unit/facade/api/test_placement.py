"""`GET /v1/placement`, and the texts in the facade's log. test_topics.py checks what a limited token sees."""

import pytest

from common.config import Config
from common.errors import InvalidMessageError
from common.protocol.admin import FindInMap
from facade.api.placement import NEWEST
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from tests.support.facade import MemorySystem
from tests.support.memory_node import MemoryNode


def post(http, text, topic="default"):
    return http.simulate_post("/facade", params={"topic": topic}, json={"msg": text}).json["uuid"]


def test_the_newest_messages_come_first_and_only_those_of_default_are_looked_up_in_the_map(system):
    http = system.http(topics=("audit",))
    plain = [post(http, f"msg{number}") for number in range(NEWEST + 1)]
    audited = post(http, "x" * 500, "audit")
    placement = http.simulate_get("/v1/placement").json

    assert [audited, *plain[::-1]][:NEWEST] == [message["id"] for message in placement["messages"]]
    assert "x" * 200 == placement["messages"][0]["msg"]
    assert plain[::-1][:NEWEST] == [entry["key"] for entry in placement["map"]]
    assert "map_problem" not in placement


def test_nodes_of_the_previous_release_give_the_messages_and_a_reason_instead_of_the_map():
    class EarlierNode(MemoryNode):
        async def handle(self, request):
            if isinstance(request, FindInMap):
                raise InvalidMessageError("unknown type")
            return await super().handle(request)

    system = MemorySystem(EarlierNode)
    post(http := system.http(), "hi")
    placement = http.simulate_get("/v1/placement").json
    system.scheduler.close()

    assert ["hi"] == [message["msg"] for message in placement["messages"]]
    assert [] == placement["map"]
    assert "finish the upgrade" in placement["map_problem"]


@pytest.mark.parametrize(
    ("shows_writes", "shows_texts", "expected"),
    [(True, True, [["hi"], ["password=*masked-v1*"], ["x" * 200]]), (True, False, []), (False, True, [])],
)
def test_the_log_has_the_masked_texts_of_single_posts_to_default(
    system, logged, monkeypatch, shows_writes, shows_texts, expected
):
    monkeypatch.setattr("common.telemetry.logs._shows_writes", shows_writes)
    monkeypatch.setattr("common.telemetry.logs._shows_texts", shows_texts)
    http = system.http(topics=("audit",), filters=Filters(Config().filters))
    for text in ("hi", "password=hunter2hunter2", "x" * 500):
        post(http, text)
    post(http, "covert", "audit")
    http.simulate_post("/v1/messages", json=[{"msg": "covert"}, {"msg": "covert"}])

    lines = [line for line in logged if "msgs" in line]
    assert expected == [line["msgs"] for line in lines]
    assert all(line["node"] for line in lines)
    assert "covert" not in str(logged)
