"""Two incidents, solved on the command line of a real host by somebody who does not know the answer."""

import random
import re
import time
from datetime import UTC, datetime

import pytest
import urllib3

from scripts.client import Client
from tests.support.commands import objects, on_terminal, run, table, url
from tests.support.incident import store_spread

DEPLOY_S = int(time.time()) - 3_600
REQUEST = "7f3a9c2e-41d0-4b6a-9e55-0c1d2e3f4a5b"
OLD_ERRORS = (
    "Payment {n} failed: card declined",
    "Connection to db-{n} timed out after {n} ms",
    "User {name} is not allowed to read order {n}",
    '{{"level":"error","msg":"Cache miss storm on shard {n}","user":"{name}"}}',
)
NEW_ERRORS = {"Payment {n} failed: currency missing": 34, "Connection to db-{n} refused after {n} ms": 5}
HOPS = (("gateway", "request_id"), ("cart", "requestId"), ("payment", "x-request-id"), ("mail", "ctx.req"))


@pytest.fixture(scope="module")
def log(module_host):
    """Thousands of old errors around a deploy, two new kinds after it, and requests through four services."""
    rng = random.Random(1)

    def errors(kinds):
        texts = (kind.format(n=rng.randrange(9_999), name="".join(rng.choices("klmnopu", k=5))) for kind in kinds)
        return [{"_msg": text, "level": "error"} for text in texts]

    after = errors([*OLD_ERRORS * 500, *(kind for kind, count in NEW_ERRORS.items() for _ in range(count))])
    store_spread(url(module_host), errors(OLD_ERRORS * 1_000), DEPLOY_S - 4_001, 1)
    store_spread(url(module_host), rng.sample(after, len(after)), DEPLOY_S, 1)
    requests = [f"{rng.getrandbits(128):032x}" for _ in range(200)]
    requests[77] = REQUEST
    for hop, (service, name) in reversed(list(enumerate(HOPS))):
        records = [{"_msg": "handled", "service": service, name: request} for request in requests]
        records[77] |= {"_msg": "checkout is slow", "level": "warn"} if service == "payment" else {}
        store_spread(url(module_host), records, DEPLOY_S + hop / 10, 1)
    return module_host


def test_two_new_kinds_of_errors_are_found_after_a_deploy(log):
    """One command names them, and a second one reads the messages of one."""
    ended = run(log, "patterns", "level>=error", "--new-since", str(DEPLOY_S), "--queries")
    header, *rows = table(ended)
    kinds = [dict(zip(header, row, strict=True)) for row in rows]

    expected = [(kind.format(n="<*>").replace("db-", ""), str(count), "error") for kind, count in NEW_ERRORS.items()]
    assert expected == [(kind["pattern"], kind["messages"], kind["level"]) for kind in kinds]
    assert "" == ended.stderr
    assert 5 == len(run(log, "read", kinds[1]["query"]).stdout.splitlines())


def test_a_request_is_followed_through_four_services(log):
    """The first command shows the id in a suspicious message; the second finds it under any name, in order."""
    [request] = re.findall(r"x-request-id=(\S+)", run(log, "read", "level=warn", "-o", "table").stdout)
    messages = objects(run(log, "read", request, "-o", "ndjson").stdout)

    assert [service for service, _ in HOPS] == [message["fields"]["service"] for message in messages]


def test_the_client_lists_patterns(log):
    """With times as Python has them."""
    with Client(url(log)) as client:
        new = client.patterns("level=error", new_since=datetime.fromtimestamp(DEPLOY_S, UTC))
        kinds = client.patterns("level=error").patterns

        assert [34, 5] == [client.count(kind.query).messages for kind in new.patterns]
        assert [1_500] * 4 + [34, 5] == [kind.messages for kind in kinds]


def test_the_command_says_what_it_does_not_list(log):
    """On a terminal, a pattern has its example below it."""
    assert "--top" in run(log, "patterns", "--top", "1", "-o", "json").stderr
    assert "new kind" in run(log, "patterns", "declined", "--new-since", str(DEPLOY_S)).stderr
    assert 2 == on_terminal(log, "patterns", "currency").count("currency missing")


def test_a_terminal_shows_the_service_and_the_exception(log):
    trace = 'Traceback (most recent call last):\n  File "db.py", line 1, in save\nsqlite3.DataError: huge'
    with Client(url(log)) as client:
        client.send(trace, service="till", level="warn")

    shown = on_terminal(log, "patterns", "huge")
    assert "till" in shown
    assert "db.py:save" in shown
    assert "Traceback" not in shown
    assert "Traceback (most recent call last): <*>: huge" in table(run(log, "patterns", "huge", "--by", "pattern"))[1]


def test_failed_requests_are_known_by_their_path_and_status_and_not_by_the_browser(log):
    """The lines of an access log have no level."""
    browsers = "Mozilla/5.0 (iPhone; like Mac OS X) Safari/604.1", "Mozilla/5.0 (X11; Linux) Firefox/143.0", "curl/8.5"
    requests = [("POST /basket/", 500)] * 6 + [("POST /report/", 504)] * 5 + [("GET /", 200)] * 20
    rng = random.Random(1)
    times = (datetime.fromtimestamp(DEPLOY_S + second, UTC) for second in rng.sample(range(3_000), 100))
    lines = "".join(
        f'192.0.2.7 - - [{next(times):%d/%b/%Y:%H:%M:%S %z}] "{request} HTTP/1.1" {status} 150 "-" "{browser}"\n'
        for request, status in requests
        for browser in browsers
    )
    headers = {"Content-Type": "text/plain"}
    urllib3.request("POST", f"{url(log)}/v1/ingest?field.service=front", body=lines, headers=headers)

    kinds = objects(run(log, "errors", "@service=front", "-o", "ndjson").stdout)
    assert ["POST /basket/ 500", "POST /report/ 504"] == [kind["title"] for kind in kinds]
    assert [18, 15] == [int(run(log, "count", kind["query"]).stdout) for kind in kinds]
    assert "POST /report/ 504" in run(log, "patterns", "status>=500").stdout
    assert "POST /report/ 504" not in run(log, "patterns", "status>=500", "--by", "pattern").stdout

    compared = run(log, "compare", "status>=500", "-o", "json").stdout
    assert "POST /report/ 504" in compared
    assert "mozilla" not in compared
