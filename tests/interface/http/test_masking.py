"""A masked value is in no file and no notification of a real host."""

import json
import urllib.request

import pyarrow.parquet

from tests.support.commands import operate, run, url
from tests.support.filtering import JSON, ROUTES, encoded, writes
from tests.support.host import running_host
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

SECRETS = ("hunter2-zq", "4111111111111111", "s3cret-zq", "Zm9vYmFyOTg3NjU0MzIxMA9x")
LINES = (
    # The secrets of the first line need no setting.
    "ERROR visible postgresql://shop:s3cret-zq@db/shop, Authorization: Bearer Zm9vYmFyOTg3NjU0MzIxMA9x",
    "ERROR visible login password=hunter2-zq",
    json.dumps(
        {"level": "error", "msg": "visible hunter2-zq", "card": 4111111111111111, "a": {"password": "hunter2-zq"}}
    ),
)
SETTINGS = """segment_records = 10
drop = ["healthz"]
mask_keys = ["password"]
mask_patterns = ['\\b4\\d{15}\\b']
[logs]
texts = true
[notify.hook]
kind = "webhook"
"""


def post(host, path, body):
    request = urllib.request.Request(url(host) + path, encoded(body), JSON)
    urllib.request.urlopen(request, timeout=60).close()


def test_a_masked_value_is_in_no_journal_segment_notification_or_log(tmp_path):
    with Receiver() as receiver, running_host(tmp_path, f'{SETTINGS}url = "{receiver.url}"\n') as host:
        assert run(host, "alerts", "add", "errors", "visible", "--notify", "hook").returncode == 0
        requests = [request for line in (*LINES, "GET /healthz") for request in writes(line).values()]
        for path, body in requests:
            post(host, path, body)
        eventually(
            lambda: any(b"visible" in request.body and b"masked" in request.body for request in receiver.requests)
        )
        operate(host, "cluster", "compact")
        with urllib.request.urlopen(f"{url(host)}/metrics", timeout=60) as answer:
            metrics = answer.read()
        assert f'threefold_dropped_records_total{{topic="default"}} {len(ROUTES)}'.encode() in metrics
    segments = [repr(pyarrow.parquet.read_table(path).to_pylist()).encode() for path in tmp_path.rglob("*.parquet")]
    files = [path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()]
    assert any(b"password=[masked]" in segment for segment in segments)
    assert any(b"password=[masked]" in path.read_bytes() for path in tmp_path.rglob("*.log"))
    for content in (*segments, *files, metrics, *(request.body for request in receiver.requests)):
        assert not any(secret.encode() in content for secret in SECRETS)
