"""Exports as people save them give the right records, collected or uploaded, or a note that names the cause."""

import json

import pytest

from scripts.collector import delivery
from tests.support.scripts.reread_handover import host  # noqa: F401

RECORDS = [
    {"time": f"2025-11-24T08:00:{n:02}.000Z", "level": level, "msg": f'paid "{{{n}"', "cart": {"items": [n]}}
    for n, level in enumerate(["info", "error", "warn"] * 10)
]
INDENTED = json.dumps(RECORDS, indent=2)
DOCUMENTS = {
    "indented": INDENTED,
    "with tabs and CRLF": json.dumps(RECORDS, indent="\t").replace("\n", "\r\n"),
    "one object a line": "[\n" + ",\n".join(map(json.dumps, RECORDS)) + "\n]",
    "brackets beside the objects": "[" + ",\n".join(map(json.dumps, RECORDS)) + "]",
    "braces that share a line": INDENTED.replace("\n  },\n  {", "\n  }, {"),
    "objects without an array": "\n".join(json.dumps(record, indent=2) for record in RECORDS),
}
TABLE = """Export of the shop,,,

time,level,message,amount
,,,$
2025-11-24 08:00:01,error,Total,3
2025-11-24 08:00:02,info,paid,4
Total,,,7
,,Grand total,"1,207.50"
"""


def stored(host):  # noqa: F811
    messages = host.machine.messages()
    return [(message["time"], message["fields"]["level"], message["msg"]) for message in messages]


def upload(host, body, **params):  # noqa: F811
    return host.machine.http.simulate_post("/v1/ingest", body=body, params=params).json


@pytest.mark.parametrize("document", DOCUMENTS.values(), ids=DOCUMENTS)
@pytest.mark.parametrize("request_bytes", [1_000, delivery.REQUEST_BYTES])
def test_each_object_of_a_collected_document_is_a_record(host, monkeypatch, document, request_bytes):  # noqa: F811
    monkeypatch.setattr(delivery, "REQUEST_BYTES", request_bytes)
    host.write(document, "export.json")

    assert 0 == host.collect("export.json")

    assert [(record["time"], record["level"], record["msg"]) for record in RECORDS] == stored(host)


def test_an_array_in_one_line_is_read_by_its_name(host):  # noqa: F811
    host.write(json.dumps(RECORDS), "export.json")
    host.collect("export.json")
    assert len(RECORDS) == len(stored(host))


def test_an_uploaded_array_may_stand_below_a_comment(host):  # noqa: F811
    upload(host, f"// exported\n{INDENTED}")
    assert [record["msg"] for record in RECORDS] == [message["msg"] for message in host.machine.messages("level=*")]


def test_a_line_of_broken_json_keeps_its_own_time(host):  # noqa: F811
    host.write([json.dumps(RECORDS[0]), json.dumps(RECORDS[1])[:-1] + ",}"])
    host.collect("app.log")
    assert [record["time"] for record in RECORDS[:2]] == [message["time"] for message in host.machine.messages()]


def test_a_log_that_begins_with_an_unfinished_array_keeps_its_lines(host):  # noqa: F811
    error = "2025-11-24T08:00:00Z ERROR failed\n\tat shop.Pay.run(Pay.java:12)"
    host.write(f'[\n  {{\n    "msg": "cut off",\n{error}\n')

    host.collect("app.log")

    assert [error] == host.texts("level=error")
    assert host.texts('"cut off"')


@pytest.mark.parametrize("is_collected", [False, True])
def test_the_title_and_the_totals_of_a_table_are_no_records(host, is_collected):  # noqa: F811
    if is_collected:
        host.write(TABLE, "export.csv")
        host.collect("export.csv", tz="UTC")
    else:
        assert upload(host, TABLE, tz="UTC")["note"].endswith("left out: 4.")

    assert ["Total", "paid"] == host.texts()


@pytest.mark.parametrize(
    "layout",
    ["%s INFO paid", '{"time":"%s","msg":"paid"}', '[{"ts":"%s","msg":"paid"}]', "time,message\n%s,paid"],
)
def test_an_upload_says_when_it_has_assumed_utc(host, layout):  # noqa: F811
    assert "?tz=" in upload(host, layout % "2025-11-24 08:00:00")["note"]
    assert "note" not in upload(host, layout % "2025-11-24 08:00:00", tz="UTC")
    assert "note" not in upload(host, layout.replace("paid", "paid at 09:30") % "2025-11-24T08:00:00+01:00")


def test_an_upload_says_why_a_date_was_not_read(host):  # noqa: F811
    answer = upload(host, "time,message\n01/02/2025 08:00:00,paid")
    assert 1 == answer["undated"]
    assert "which number is the day" in answer["note"]


def test_an_upload_says_when_it_is_not_utf8(host):  # noqa: F811
    assert "charset=" in upload(host, "Ошибка\n".encode("cp1251"))["note"]
    assert "encoding" == host.machine.http.simulate_get("/v1/sources").json["sources"][0]["remedy"]["kind"]
