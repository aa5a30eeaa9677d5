"""Lines of JSON that are read by column are stored as if each had been read by itself."""

import json
import random
import sys

import pytest

from common.config import Limits
from common.formats.entry_parts import number_of
from common.protocol.log_message import fields_of
from common.query.loki import restoring_pushed_lines
from common.query.values.text_normalisation import LAYOUT
from common.topics import FilterSettings
from facade.client.write_outcomes import Acknowledgement
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.parsing import batch_parsing, json_text_and_time_inference, logfile
from facade.ingest.protocols import collector_chunks
from facade.loki.storing import fields_to_restore_lines
from tests.support import loggers
from tests.support.json_lines import NOW_S, random_request
from tests.support.shipped_records import generated

pytestmark = pytest.mark.usefixtures("endless_turns")
ARRIVAL_ID = "00000000-0000-7000-8000-000000000000"
SETTINGS = (
    ({}, FilterSettings()),
    ({"retention_days": 7}, FilterSettings()),
    ({"limits": Limits(fields=16, fields_bytes=1_024, message_bytes=512)}, FilterSettings()),
    ({}, FilterSettings(drop=("café",), mask_keys=("password!", "req!", "pod!"), mask_patterns=(r"t\d",))),
)


@pytest.fixture(autouse=True)
def _without_shortcut(monkeypatch):
    monkeypatch.setattr("facade.loki.storing.formats.PushSteps.fast_reader", None)


def sent_messages(system):
    """A list that gets the messages in place of the nodes."""
    sent = []

    def store(messages, *_, **__):
        sent.extend(messages)
        return [Acknowledgement(message.id, "node") for message in messages]

    system.client.batches.outcomes_of = system.client.batches.outcomes_of_small = store
    return sent


def content_of(message):
    """A value that is both a field and the time has two layouts, so the restored line stands in for the layout."""
    fields = fields_of(message.fields)
    pushed = restoring_pushed_lines.restore(message.id, message.msg, fields, "") if LAYOUT in fields else None
    key = "" if number_of(fields) > 1 else message.key  # That of a later part has the random id of the first.
    return message.id[:18], message.msg, message.fields.partition(f'"{LAYOUT}"')[0], key, pushed


@pytest.mark.parametrize("seeds", [range(8), pytest.param(range(8, 56), marks=pytest.mark.slow)])
def test_each_route_stores_the_same_by_column_as_one_by_one(system, monkeypatch, seeds):
    sent = sent_messages(system)
    clients = [
        system.http(
            maker=MessageMaker(new_id=lambda: ARRIVAL_ID, now_ms=lambda: NOW_S * 1_000, **options),
            filters=Filters({"": filters}),
        )
        for options, filters in SETTINGS
    ]

    def result(seed):
        path, content_type, body = random_request(random.Random(seed))
        sent.clear()
        response = clients[seed % len(clients)].simulate_post(path, body=body, content_type=content_type)
        return response.status_code, response.text.partition("request_id")[0], list(map(content_of, sent))

    by_column = list(map(result, seeds))
    for module in (json_text_and_time_inference, logfile, batch_parsing):
        monkeypatch.setattr(module, "SHORTEST_BATCH", sys.maxsize)
    monkeypatch.setattr(collector_chunks, "_ends_with_json", lambda _: False)

    for seed, quick in zip(seeds, by_column, strict=True):
        assert result(seed) == quick, f"seed {seed}"


@pytest.mark.parametrize("logger", loggers.LOGGERS)
def test_the_lines_of_common_loggers_are_not_read_one_by_one(system, http, monkeypatch, logger):
    sent = sent_messages(system)
    dated = list(loggers.dated_lines(generated(30), logger))
    requests = [
        ("/v1/ingest", "text/plain", loggers.file_of(dated)),
        ("/v1/collect", "application/json", loggers.collect_request(loggers.cri_file(dated))),
        ("/v1/collect", "application/json", loggers.collect_request(loggers.docker_file(dated))),
        ("/loki/api/v1/push", "application/json", loggers.loki_json(dated)),
        ("/loki/api/v1/push", "application/x-protobuf", loggers.loki_protobuf(dated)),
    ]
    monkeypatch.setattr(batch_parsing.BatchReader, "read", None)
    monkeypatch.delattr(fields_to_restore_lines, "_line_part")

    for path, content_type, body in requests:
        assert http.simulate_post(path, body=body, content_type=content_type).status_code in (200, 204)

    assert len(requests) * len(dated) == len(sent)
    assert json.loads(dated[-1][1])[loggers.LOGGERS[logger][1]] == sent[-1].msg


def test_messages_that_only_start_like_a_layer_are_not_read_one_by_one(system, http, monkeypatch):
    sent = sent_messages(system)
    texts = [" steps = 7", "lock:id=7, n=2", "<none>", "paid n=2"] * 10
    values = [[str(NOW_S * 10**9), json.dumps({"msg": text})] for text in texts]
    monkeypatch.setattr(batch_parsing.BatchReader, "read", None)

    http.simulate_post("/loki/api/v1/push", json={"streams": [{"stream": {"app": "web"}, "values": values}]})

    assert texts == [message.msg for message in sent]
    assert [None, 2, None, 2] * 10 == [fields_of(message.fields).get("n") for message in sent]


def test_pushed_lines_of_one_form_keep_their_own_deep_arrays(system, http):
    sent = sent_messages(system)
    lines = [f'{{"msg":"paid","matrix":[[[[{number}]]]]}}' for number in range(30)]
    values = [[str(NOW_S * 10**9), line] for line in lines]

    http.simulate_post("/loki/api/v1/push", json={"streams": [{"stream": {"app": "web"}, "values": values}]})

    assert lines == [content_of(message)[-1].line for message in sent]
