"""Real clients, given only a URL, deliver text, time, level and fields. `.ci/shippers` installs those not from PyPI."""

import contextlib
import logging.handlers
import os
import re
import socket
import subprocess
import urllib.request
import uuid
from datetime import datetime
from pathlib import Path

import elasticsearch.helpers
import logging_loki
import pytest

from scripts.client import Client
from tests.support import commands, manual
from tests.support.selection.requirements import SHIPPERS
from tests.support.shippers.daemons import daemon
from tests.support.waiting import eventually

TIME = "2025-11-24T08:00:00.500Z"


@pytest.fixture
def url(host):
    """The URL of the facade."""
    return commands.url(host)


@pytest.fixture
def text():
    """A text that no other test stores."""
    return f"Grüße {uuid.uuid4().hex}"


def assert_arrives(url, text, fields, time=TIME):
    """Wait for the text, and check that it is stored once, as an error, with these fields and this time."""
    with Client(url) as api:
        (message,) = eventually(lambda: list(api.find({"contains": text})))
        assert [message] == list(api.find({"contains": text, "q": "level=error"}))
    assert text == message["msg"].strip()
    assert fields.items() <= message["fields"].items()
    assert time in (None, message["time"])


def python_record(text, **extra):
    """An error of Python's `logging` at TIME, whose text has an argument."""
    first, second = text.split()
    record = logging.LogRecord("shop", logging.ERROR, "shop.py", 1, f"{first} %s", (second,), None)
    vars(record).update(extra, created=datetime.fromisoformat(TIME).timestamp())
    return record


@pytest.mark.needs("node", "shippers/node_modules")
@pytest.mark.parametrize("client", ["pino-loki", "pino-http-send", "winston", "winston-batch"])
def test_loggers_of_node(url, text, client):
    """None of them reports a failure."""
    environ = os.environ | {"NODE_PATH": str(SHIPPERS / "node_modules"), "LOGGED_AT": TIME, "NODE_NO_WARNINGS": "1"}
    command = ["node", Path(__file__).with_name("clients.js"), client, url, text]
    ended = subprocess.run(command, env=environ, capture_output=True, text=True, check=False, timeout=120)

    assert 0 == ended.returncode
    assert "" == ended.stdout + ended.stderr
    assert_arrives(url, text, {"user.id": 7})


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize(("version", "time"), [(None, TIME), ("1", None)])
def test_python_logging_loki(url, text, version, time, capsys):
    """Its default is Loki's early format; version 1 sends the current time instead of the record's."""
    handler = logging_loki.LokiHandler(f"{url}/loki/api/v1/push", version=version)
    with contextlib.closing(handler.emitter):
        handler.handle(python_record(text, tags={"user": 'A "B"'}))

    assert "Logging error" not in capsys.readouterr().err
    assert_arrives(url, text, {"user": 'A "B"', "logger": "shop"}, time)


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # the handler never closes its connection
@pytest.mark.parametrize("options", [{}, {"method": "POST"}])
def test_the_http_handler_of_python(url, text, options):
    """It sends the template and the arguments separately, by default with GET."""
    handler = logging.handlers.HTTPHandler(url.removeprefix("http://"), "/v1/ingest?field.app=web", **options)
    handler.handle(python_record(text, user=7))

    assert_arrives(url, text, {"user": "7", "name": "shop", "app": "web"})


def test_the_elasticsearch_client(url, text):
    """A document with an id is stored once, by whichever call; a search is refused with the reason."""
    document = {"@timestamp": TIME, "message": text, "log": {"level": "error"}, "user": {"id": 7}}
    with elasticsearch.Elasticsearch(f"{url}/elastic") as client:
        assert client.ping()
        assert client.info()["version"]["number"]
        assert (1, []) == elasticsearch.helpers.bulk(client, [{"_index": "logs", "_id": text, **document}])
        assert not client.bulk(index="logs", operations=[{"index": {"_id": text}}, document])["errors"]
        assert "noop" == client.index(index="logs", id=text, document=document)["result"]
        with pytest.raises(elasticsearch.ConflictError):
            client.create(index="logs", id=text, document=document)
        with pytest.raises(elasticsearch.NotFoundError, match="only the ingestion"):
            client.search(index="logs")

    assert_arrives(url, text, {"user.id": 7, "_index": "logs"})


@pytest.mark.needs("shippers/usr/sbin/rsyslogd")
@pytest.mark.parametrize("options", ["", 'bulkmode="on"'])
def test_rsyslog(url, text, options, tmp_path):
    """By default it posts single documents."""
    (tmp_path / "in.log").write_text(f"<11>1 {TIME} web-1 shop 7 - - {text}\n")
    (tmp_path / "conf").write_text(f"""
        global(workDirectory="{tmp_path}")
        module(load="imfile")
        module(load="omelasticsearch")
        input(type="imfile" file="{tmp_path}/in.log" tag="shop" needParse="on")
        action(type="omelasticsearch" server="{url}/elastic" {options})
    """)
    (modules,) = SHIPPERS.glob("usr/lib/*/rsyslog")
    with daemon("rsyslogd", "-n", "-iNONE", "-f", tmp_path / "conf", "-M", modules):
        assert_arrives(url, text, {"facility": "user"})


@pytest.mark.needs("shippers/usr/sbin/rsyslogd")
def test_the_manuals_rsyslog_survives_a_503(host, url, text, tmp_path):
    """By default rsyslog drops the record."""
    (snippet,) = manual.blocks("docs/reference/shippers.md", "## rsyslog", "text")
    (tmp_path / "in.log").write_text(f"<11>1 {TIME} web-1 shop 7 - - {text}\n")
    (tmp_path / "conf").write_text(f"""
        global(workDirectory="{tmp_path}")
        module(load="imfile")
        input(type="imfile" file="{tmp_path}/in.log" tag="shop" needParse="on")
        {snippet.replace("http://localhost:5000", url).replace("/var/log", str(tmp_path))}
    """)

    def refusals():
        with urllib.request.urlopen(f"{url}/metrics", timeout=60) as response:
            return re.findall(rb'/elastic.*"503".*', response.read())

    (modules,) = SHIPPERS.glob("usr/lib/*/rsyslog")
    before = refusals()
    host.kill([1])
    with daemon("rsyslogd", "-n", "-iNONE", "-f", tmp_path / "conf", "-M", modules):
        eventually(lambda: refusals() != before)
        host.start([1], print)
        assert_arrives(url, text, {"facility": "user", "program": "shop", "host": "web-1", "pid": "7"})


@pytest.mark.needs("shippers/usr/sbin/rsyslogd")
def test_the_manuals_rsyslog_sends_each_text_as_it_was_logged(url, text, tmp_path):
    """The property `msg` starts with a space in the traditional protocol, but not in that of RFC 5424."""
    (snippet,) = manual.blocks("docs/reference/shippers.md", "## rsyslog", "text")
    traditional = f"<11>{TIME} web-1 shop[7]: "
    logged = {f"{text} a": traditional, f"  {text} b": traditional, f"{text} c": f"<11>1 {TIME} web-1 shop 7 - - "}
    logged[f"{text} {'long ' * 4_000}end"] = traditional
    port_file = tmp_path / "port"
    (tmp_path / "conf").write_text(f"""
        global(workDirectory="{tmp_path}")
        module(load="imtcp")
        input(type="imtcp" address="127.0.0.1" port="0" listenPortFileName="{port_file}")
        {snippet.replace("http://localhost:5000", url).replace("/var/log", str(tmp_path))}
    """)
    (modules,) = SHIPPERS.glob("usr/lib/*/rsyslog")

    def connect():
        with contextlib.suppress(OSError, ValueError):  # It does not listen yet.
            return socket.create_connection(("127.0.0.1", int(port_file.read_text())), timeout=10)

    with (
        daemon("rsyslogd", "-n", "-iNONE", "-f", tmp_path / "conf", "-M", modules),
        Client(url) as api,
    ):
        with eventually(connect) as connection:
            connection.sendall("".join(f"{prefix}{line}\n" for line, prefix in logged.items()).encode())
        eventually(lambda: len(list(api.find({"contains": text}))) == len(logged))
        assert set(logged) == {message["msg"] for message in list(api.find({"contains": text}))}

        host = uuid.uuid4().hex
        with eventually(connect) as connection:
            connection.sendall(f"<11>{TIME} {host} api[4]: \n<11>1 {TIME} {host} api 4 - - \n".encode())
        eventually(lambda: len(list(api.find({"q": f'host="{host}"'}))) == 2)
        assert {" "} == {message["msg"] for message in list(api.find({"q": f'host="{host}"'}))}


@pytest.mark.needs("shippers/usr/sbin/syslog-ng")
@pytest.mark.parametrize(
    ("options", "fields", "time"),
    [
        ("", {"program": "shop"}, None),
        (
            (
                'body("$(format-json --scope rfc5424 --key ISODATE)") frac-digits(3) '
                "batch-lines(100) response-action(400 => drop)"
            ),
            {"PROGRAM": "shop"},
            TIME,
        ),
    ],
    ids=["default", "json"],
)
def test_syslog_ng(url, text, options, fields, time, tmp_path):
    """By default it sends the bare text, with level and program in headers, and no time."""
    (tmp_path / "in.log").write_text(f"<11>{TIME} web-1 shop[7]: {text}\n")
    (tmp_path / "conf").write_text(f"""@version: 3.38
        log {{ source {{ file("{tmp_path}/in.log"); }}; destination {{ http(url("{url}/v1/ingest") {options}); }}; }};
    """)
    (module,) = SHIPPERS.glob("usr/lib/syslog-ng/*/libhttp.so")
    state = [f"--{name}={tmp_path / name}" for name in ("persist-file", "pidfile", "control")]
    with daemon("syslog-ng", "-F", "--no-caps", "-f", tmp_path / "conf", "--module-path", module.parent, *state):
        assert_arrives(url, text, fields, time)


@pytest.mark.needs("shippers/usr/sbin/syslog-ng")
def test_the_manuals_syslog_ng_keeps_the_end_of_a_long_line(url, text, tmp_path):
    (snippet,) = manual.blocks("docs/reference/shippers.md", "## syslog-ng", "text")
    (tmp_path / "in.log").write_text(f"<11>{TIME} web-1 shop[7]: {'long ' * 20_000}{text}\n")
    (tmp_path / "conf").write_text(f"""@version: 3.38
        {snippet.replace("http://localhost:5000", url)}
        log {{ source {{ file("{tmp_path}/in.log"); }}; destination(threefold); }};
    """)
    (module,) = SHIPPERS.glob("usr/lib/syslog-ng/*/libhttp.so")
    state = [f"--{name}={tmp_path / name}" for name in ("persist-file", "pidfile", "control")]
    with (
        daemon("syslog-ng", "-F", "--no-caps", "-f", tmp_path / "conf", "--module-path", module.parent, *state),
        Client(url) as api,
    ):
        [last_part] = eventually(lambda: list(api.find({"contains": text})))

    assert last_part["fields"]["threefold.part"] == "2/2"
