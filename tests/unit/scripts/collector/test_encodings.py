"""A source can name its encoding, and Sources says when one should."""

import json
import tomllib

import pytest

from scripts.client import RefusedError
from tests.support.scripts.reread_handover import host  # noqa: F401
from tests.support.sources import listed

TEXTS = {"gbk": "数据库连接失败", "shift_jis": "接続に失敗した表", "cp1251": "Ошибка подключения"}
TIME = "2025-11-24T08:00:00Z"
LAYOUTS = [
    f"{TIME} ERROR %s",
    f'{{"time":"{TIME}","level":"error","msg":"%s"}}',
    f'{{"time":"{TIME}","msg":"failed","reason":"%s"}}',
    f'time={TIME} level=error msg="%s"',
    '192.0.2.7 - - [24/Nov/2025:08:00:00 +0000] "GET / HTTP/1.1" 200 5 "-" "%s"',
]


@pytest.mark.parametrize(("encoding", "text"), TEXTS.items())
def test_lines_in_a_named_encoding_are_found_by_their_words(host, encoding, text):  # noqa: F811
    host.write(f"{TIME} ERROR {text}\r\n".encode(encoding) * 30 + f"{TIME} INFO ".encode() + b"\x98\n")

    assert 0 == host.collect("app.log", encoding=encoding)

    assert [f"{TIME} ERROR {text}"] * 30 == host.texts(f'"{text}" level=error')
    assert [f"{TIME} INFO \\x98"] == host.texts("level=info")
    assert None is listed(host.machine.http)[0]["remedy"]


@pytest.mark.sampled
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("count", [1, 60])
def test_sources_names_the_setting_until_it_is_used(host, layout, count):  # noqa: F811
    line = f"{layout % TEXTS['gbk']}\n"
    host.write(line.encode("gbk") * count)
    host.collect("app.log")

    (source,) = listed(host.machine.http)

    assert "encoding" == source["remedy"]["kind"]
    assert "encoding" in tomllib.loads(source["remedy"]["collector_config"])["source"][0]
    assert "not_utf8" not in json.dumps(host.machine.messages())

    host.write(line.replace("08:00", "09:00").encode("gbk"))
    host.collect("app.log", encoding="gbk")
    assert "encoding" != (listed(host.machine.http)[0]["remedy"] or {}).get("kind")


def test_a_rare_line_that_is_not_utf8_is_counted_in_a_note(host):  # noqa: F811
    path = host.write(f"{TIME} ERROR 失败\n".encode("gbk") + "2025-11-24T09:00:00Z INFO Zoë\n".encode() * 99)
    host.collect("app.log")

    (note,) = host.machine.http.simulate_get("/v1/sources").json["notes"]

    assert str(path) in note
    assert "Windows-1252: 1." in note
    assert "--encoding" in note


@pytest.mark.slow
def test_a_line_beyond_one_request_is_cut_between_characters(host):  # noqa: F811
    text = "x" + "数据库" * 100_000
    host.write(f"{text}\n".encode("gbk"))

    host.collect("app.log", encoding="gbk")

    assert text == "".join(message["msg"] for message in host.machine.messages())


@pytest.mark.parametrize("encoding", ["klingon", "base64", "utf-32", "cp037"])
def test_an_unusable_encoding_stops_the_start_with_an_example(host, encoding):  # noqa: F811
    with pytest.raises(RefusedError, match="such as gbk"):
        host.collect("app.log", encoding=encoding)
