"""The stages that store and erase records: each way in, the adapters, and the collector."""

import base64
import json
import re
import uuid

from common.security.tokens import digest_of
from tests.bench.growth import screens
from tests.bench.growth.inputs import LINES_OF_A_FILE
from tests.bench.growth.reading import REFUSED
from tests.bench.growth.works import Request, Stage, command, given, route, series, untimed, work
from tests.bench.measure.host import check, wait_until_sealed
from tests.support import sentry, source_maps

WRITE_ROUNDS = 9  # Each round makes the log longer.
KEY = "5e" * 16
SENTRY = {"X-Sentry-Auth": f"Sentry sentry_version=7, sentry_key={KEY}", "Authorization": ""}
ORGANIZATION = "/api/0/organizations/{org}"
PROJECT = "/api/0/projects/{org}/{project}"
RELEASE = '{"version":"1.4.0","environment":"production","projects":["shop"]}'
METHODS = ("GET", "POST", "PUT", "DELETE")
PUSH_BATCH = Request("POST /loki/api/v1/push", "", body=lambda host: host.inputs.push)


def _texts(host):
    return [line.text for line in host.inputs.batch]


def _messages(host):
    return json.dumps([{"msg": text} for text in _texts(host)])


def _lines(host):
    return "".join(text.partition("\n")[0] + "\n" for text in _texts(host))


def _chunk(host):
    return json.dumps({"key": uuid.uuid4().hex, "chunks": [{"data": base64.b64encode(_lines(host).encode()).decode()}]})


def _bulk(host):
    return "".join('{"index":{}}\n' + json.dumps({"message": text}) + "\n" for text in _texts(host))


def _otlp(signal, items, item_of):
    return lambda host: json.dumps(
        {f"resource{signal}": [{f"scope{signal}": [{items: [*map(item_of, _texts(host))]}]}]}
    )


def _new_bundle(host):
    debug_id = source_maps.new_debug_id()
    bundle = source_maps.bundle({debug_id: source_maps.large_map(debug_id, 1_000 * host.facts["batch"])})
    host.facts |= {"debug_id": debug_id, "checksum": source_maps.sha1(bundle), "form": source_maps.form(bundle)}


def _collected(pattern, amount, lines_each=1):
    def count(host):
        check("collected lines", host.facts[amount] * lines_each, host.stored(f"log.file.path={pattern}"))
        wait_until_sealed([host], host.facts[amount] * lines_each)

    return untimed(count)


def _pick_ids(host):
    """Name sealed messages that have not been erased yet."""
    text = host.request("GET", "/v1/messages", fields={"q": "app=pricing trace_id=*", "limit": 5}).data.decode()
    host.facts |= zip(("message_id", "second_id", "third_id"), re.findall('"id":"([^"]+)"', text), strict=False)
    host.facts["erased_trace"] = re.findall('"trace_id":"([^"]+)"', text)[-1]


WAYS_IN = [
    route("POST /facade", "uuid", body='{"msg":"one line"}'),
    route("POST /v1/messages", '"id"', body='{"msg":"one line"}'),
    route("POST /v1/messages", r'("id":[^}]+}[,{]*){$batch}', body=_messages, label="a batch"),
    route("POST /v1/ingest", '"stored":$batch', body=_lines, headers={"Content-Type": "text/plain"}),
    route("POST /v1/collect", '"stored":[1-9]', body=_chunk),
    work(PUSH_BATCH.name, PUSH_BATCH),
    route("POST /v1/logs", "{}", body=_otlp("Logs", "logRecords", lambda text: {"body": {"stringValue": text}})),
    route("POST /v1/traces", "{", body=_otlp("Spans", "spans", lambda text: {"name": text})),
    route("POST /v1/metrics", "{", body=_otlp("Metrics", "metrics", lambda _: {"sum": {"dataPoints": [{}]}})),
    *(
        route(f"{method} {path}", '"errors":false', body=_bulk)
        for method in ("POST", "PUT")
        for path in ("/elastic/_bulk", "/elastic/{index}/_bulk")
    ),
    route("POST /api/{project}/envelope", "id", body=lambda _: sentry.envelope(sentry.crash()), headers=SENTRY),
    route("POST /api/{project}/store", "id", body=lambda _: json.dumps(sentry.crash()[1]), headers=SENTRY),
    *(
        route(f"{method} /api/{{project}}/cron/{path}", "", {"status": "ok"}, headers=SENTRY)
        for method in ("GET", "POST")
        for path in ("{monitor}", "{monitor}/{key}")
    ),
]
ADAPTERS = [
    route("GET /v1/ingest", "", status=range(200, 500)),
    route("GET /elastic", "version"),
    *(
        route(f"{method} {path}", "", status=range(200, 502))  # Shippers probe these, and most are refused.
        for method in METHODS
        for path in ("/elastic/{index}", "/elastic/{index}/{rest:path}")
    ),
    *(route(f"{method} /api/{{project}}/{{rest:path}}", "", status=REFUSED) for method in METHODS),
    route(f"GET {ORGANIZATION}/chunk-upload", "chunkSize"),
    route(f"GET {ORGANIZATION}/repos", r"\["),
    route(f"POST {ORGANIZATION}/releases/{{version}}/deploys", "{", body=RELEASE),
    route(f"POST {ORGANIZATION}/releases/{{version}}/assemble", "", body=RELEASE, status=REFUSED),
    route(f"POST {PROJECT}/releases/{{version}}/files", "", body=RELEASE, status=REFUSED),
    *(route(f"POST {owner}/releases", "1.4.0", body=RELEASE) for owner in (ORGANIZATION, PROJECT)),
    *(route(f"PUT {owner}/releases/{{version}}", "1.4.0", body=RELEASE) for owner in (ORGANIZATION, PROJECT)),
    *(route(f"GET {owner}/releases/{{version}}", "1.4.0") for owner in (ORGANIZATION, PROJECT)),
]
UPLOAD = (
    route(f"POST {ORGANIZATION}/chunk-upload", "", body=lambda host: host.facts["form"], headers=source_maps.FORM),
    route(
        f"POST {ORGANIZATION}/artifactbundle/assemble",
        '"ok"|"created"',
        body='{"checksum":"$checksum","chunks":["$checksum"],"projects":["shop"]}',
    ),
)
NEW_KEY = json.dumps({"service": "shop", "sha256": digest_of(KEY)})
WRITES = Stage(
    [
        given(key_name="writer", key=KEY, org="any", version="1.4.0", monitor="backup", index="app", rest="_other"),
        untimed(Request("PUT /v1/dsn-keys/{key_name}", '"project":"?(?P<project>[0-9]+)', body=NEW_KEY)),
        untimed(lambda host: (host.facts["folder"] / "lines").write_text(_lines(host))),
    ],
    [
        *ADAPTERS,
        *(series(way_in, rounds=WRITE_ROUNDS) for way_in in WAYS_IN),
        command("send", "", "--parse $folder/lines"),
        series(
            untimed(_new_bundle),
            *UPLOAD,
            route("GET /v1/source-maps", "$debug_id"),
            route("DELETE /v1/source-maps/{debug_id}", "source_maps", {"service": "shop"}),
        ),
        series(
            untimed(_new_bundle, *(step for upload in UPLOAD for step in upload.steps)),
            command("source-maps list", "$debug_id"),
            command("source-maps delete", "", "$debug_id --service shop"),
        ),
    ],
)
FILES = "--once --state $folder/files-state $inputs/files/*.log"
COLLECTING = Stage(
    [untimed(lambda host: host.inputs.write_files())],
    [
        series(
            command("collect", "", FILES, label="many files"),
            _collected("*/site*.log", "files", LINES_OF_A_FILE),
            command("collect", "", FILES, label="the same files again"),
            screens.sources("Sources, with many files"),
            rounds=1,
        ),
        series(
            command("collect", "", "--once --state $folder/gzip-state $inputs/large.log.gz", label="a gzip file"),
            _collected("*/large.log*", "gzip_lines"),
            rounds=1,
        ),
    ],
)
ERASING = Stage(
    [],
    [
        route("POST /v1/erasures", "[1-9]", body='{"query":"declined"}', label="a preview"),
        series(
            untimed(_pick_ids),
            route("DELETE /v1/messages/{message_id}", ""),
            route("POST /v1/erasures/ids", '"erased":(1|\\["$second_id)', body='{"ids":["$second_id"]}'),
            route("POST /v1/erasures", "1", body='{"query":"$erased_trace","confirm":true}'),
            route("GET /v1/erasures", r'"erasures":\[{'),
            command("erase", "", "$third_id --yes"),
            rounds=3,
        ),
    ],
)
