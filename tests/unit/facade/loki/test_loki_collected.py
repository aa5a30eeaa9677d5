"""Loki's API on collected lines, and its warnings about lines of either kind."""

import base64
import json
import secrets

import pytest

POD = {
    "log.file.path": "/var/log/pods/prod_cart-0_1/cart/error.log",
    "collector.service": "cart",
    "k8s.namespace.name": "prod",
    "k8s.pod.name": "cart-0",
    "k8s.container.name": "cart",
}
LINES = [
    '{"level": "info", "msg": "paid", "order": {"id": 90004711, "total": 19.90}, "tags": ["a"], "namespace": "own"}',
    '{"level":"warn","msg":"slow","error":false,"http.status":504,"host":"shop.example"}',
    '{"code": 7, "state": "idle"}',
    '10.0.0.1 - - [14/Nov/2023:22:13:20 +0000] "GET / HTTP/1.1" 200 5 "-" "curl"',
    "<11>Nov 14 22:13:20 gate sshd[7]: closed",
    "finished job=4711",
]


def collect(http, lines, fields=POD):
    data = "".join(f"2023-11-14T22:13:20.000000001Z stderr F {line}\n" for line in lines)
    body = {
        "key": secrets.token_hex(16),
        "chunks": [{"data": base64.b64encode(data.encode()).decode(), "fields": fields}],
    }
    assert http.simulate_post("/v1/collect?field.collector.host=node&field.team=sales", json=body).status_code == 200


def push(http, parameters=""):
    values = [
        ["1700000000000000001", json.dumps({"msg": "done", "status": status, "level": "info"})] for status in (200, 500)
    ]
    body = {"streams": [{"stream": {"app": "web"}, "values": values}]}
    return http.simulate_post(f"/loki/api/v1/push?{parameters}", json=body)


def get(http, route, **given):
    span = {"start": 1_699_999_990, "end": 1_700_000_010, "time": 1_700_000_010}
    response = http.simulate_get(f"/loki/api/v1/{route}", params=span | given)
    assert response.status_code == 200, response.text
    return response.json


def series(http, query):
    return [(item["metric"], int(item["value"][1])) for item in get(http, "query", query=query)["data"]["result"]]


@pytest.mark.sampled
@pytest.mark.parametrize("copies", [1, 16], ids=["one by one", "in columns"])
def test_a_line_filter_finds_what_the_program_wrote(http, copies):
    collect(http, LINES * copies)
    written = ["error", "0004711", "19.90", '"id": 9000', '"code": 7', '"msg":"slow"', '["a"]', "http.status", "status"]
    added = ["stderr", "sales", "cart", "agent", "user", "message", '"job"']

    for word in written + added:
        counts = series(http, f'sum(count_over_time({{pod="cart-0"}} |= `{word}` [1m]))')
        assert sum(count for _, count in counts) == copies * sum(word in line for line in LINES), word
    for stages in ('|~ "warn.*slow.*504"', '| decolorize |= "504" != "cart"', '| pattern "<level>" |= "warn"'):
        assert series(http, f'sum(count_over_time({{pod="cart-0"}} {stages} [1m]))') == [({}, copies)], stages


@pytest.mark.slow
def test_the_collectors_label_wins_over_a_lines_own_field(http):
    collect(http, LINES)
    shown = [stream["stream"] for stream in get(http, "query_range", query='{container="cart"}')["data"]["result"]]

    for name, values in {"namespace": ["prod"], "namespace_extracted": ["own"], "host": ["gate", "node"]}.items():
        assert get(http, f"label/{name}/values")["data"] == values
        assert sorted({labels[name] for labels in shown if name in labels}) == values
    assert get(http, "label/service_name/values")["data"] == ["cart"]


@pytest.mark.slow
@pytest.mark.parametrize("copies", [1, 16], ids=["one by one", "in columns"])
def test_every_stage_reads_the_json_line(http, copies):
    objects = [
        '{"level":"info","msg":"paid","order":{"id":4711,"total":19.90}}',
        '{"level":"error","msg":"failed","id":5,"stack":"Error: \\"x\\"\\n    at pay (cart.js:1:2)"}',
        '{"msg":"flat","log.level":"info","n":1,"log.logger":"main"}',
        '{"code":7}',
    ]
    others = ["started program=backup", *LINES[3:5]]
    lines = (objects + others) * copies
    collect(http, lines)
    pod = '{pod="cart-0"}'

    for stages, expected in {'| json | __error__=""': objects, '| json | keep pod | __error__!=""': others}.items():
        streams = get(http, "query_range", query=pod + stages, limit=500)["data"]["result"]
        assert sorted(entry[1] for stream in streams for entry in stream["values"]) == sorted(expected * copies)
    for query in (pod, f'{pod} | decolorize != "absent"'):  # on the nodes, and in the facade
        assert series(http, f"sum(bytes_over_time({query} [1m]))") == [({}, sum(map(len, lines)))]
        ids = series(http, f'sum by (x) (count_over_time({query} | regexp `"id":(?P<x>[0-9]+)` | x!="" [1m]))')
        assert ids == [({"x": "4711"}, copies), ({"x": "5"}, copies)]
        errors = series(http, f"sum by (__error__) (count_over_time({query} | json [1m]))")
        assert errors == [({}, len(objects) * copies), ({"__error__": "JSONParserErr"}, len(others) * copies)]
    assert "warnings" not in get(http, "query_range", query=f'{pod} | json | __error__=""')
    assert "not JSON" in get(http, "query_range", query='{host="gate"} | json | __error__=""')["warnings"][0]


@pytest.mark.parametrize("stages", ["", '| decolorize |= "up"'], ids=["on the nodes", "in the facade"])
def test_the_collectors_labels_divide_a_series_only_where_they_are_named(http, stages):
    collect(http, ["up"])
    collect(http, ["up"], POD | {"k8s.pod.name": "cart-1", "log.file.path": "/other"})
    counted = f'count_over_time({{namespace="prod"}} {stages} [1m])'

    assert series(http, counted) == [({"service_name": "cart"}, 2)]
    assert series(http, f"max by (pod) ({counted})") == [({"pod": "cart-0"}, 1), ({"pod": "cart-1"}, 1)]


@pytest.mark.slow
def test_variables_and_volumes_have_the_collectors_labels(http):
    collect(http, ["up"])
    stream = {"container": "cart", "filename": POD["log.file.path"], "host": "node", "namespace": "prod"}
    stream |= {"pod": "cart-0", "service_name": "cart"}

    assert get(http, "labels")["data"] == list(stream)
    assert get(http, "series", match='{host="node"}')["data"] == [stream]
    [volume] = get(http, "index/volume", query='{pod=~".+"}')["data"]["result"]
    assert volume["metric"] == {"pod": "cart-0"}


@pytest.mark.slow
def test_a_query_warns_of_what_it_cannot_see(http):
    push(http)
    collect(http, LINES)
    for query, named in {
        'sum by (status) (rate({app="web"}[1m]))': "`status`",
        'sum_over_time({app="web"} | unwrap status [1m])': "`status`",
        '{app="web", status!="200"}': "`status`",
        '{app="web"} | status!="200" | json': "`status`",
        '{app="web"} | logfmt | status="200"': "`status`",
        '{app="web"} | line_format "{{.status}}"': "`status`",
        'sum by (status, app, missing) (rate({app="web"} | json [1m]))': None,
        'sum by (level, detected_level) (rate({app="web"}[1m]))': None,
        'sum by (status) (rate({pod="cart-0"} | __error__="" [1m]))': None,
        'bytes_rate({pod="cart-0"}[1m])': "as a log query shows them",
        'bytes_rate({host="gate"}[1m])': None,
        '{pod="cart-0"} | logfmt | __error__!=""': "`__error__`",
    }.items():
        warnings = get(http, "query_range", query=query, limit=1, step=10).get("warnings", [])
        assert len(warnings) == (1 if named else 0), query
        assert all(named in warning for warning in warnings), query


def test_a_push_may_make_its_fields_labels(http):
    assert "labels must be" in push(http, "labels=all").text
    assert push(http, "labels=fields").status_code == 204

    assert series(http, 'count_over_time({app="web"} | status!="200" [1m])') == [
        ({"app": "web", "service_name": "web"}, 1)
    ]


def test_the_label_host_joins_collected_lines_and_records_of_the_python_handler(http):
    collect(http, ["started"])
    record = {"msg": "failed", "at": 1_700_000_000, "handler.host": "node"}
    http.simulate_post("/v1/messages?msg_field=msg&time_field=at", json=[record])

    assert series(http, 'sum by (host) (count_over_time({host="node"}[1m]))') == [({"host": "node"}, 2)]
