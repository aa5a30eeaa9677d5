"""Judges what the host answers to an example. A proxy sees the answers, so one judgement serves every door."""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import urllib3

# For each route that searches, the property of the answer that must not be empty.
RESULTS = {
    "/v1/messages": "messages",
    "/v1/counts": "counts",
    "/v1/table": "rows",
    "/v1/fields": "fields",
    "/v1/patterns": "patterns",
    "/v1/errors": "errors",
    "/v1/compare": "findings",
    "/v1/sources": "sources",
}


@contextmanager
def recording_proxy(url, token, exchanges):
    """The URL of a proxy that adds a token. It appends each request and its response to `exchanges`."""

    class RecordingHandler(BaseHTTPRequestHandler):
        def forward(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            headers = {name: value for name, value in self.headers.items() if name not in ("Host", "Accept-Encoding")}
            headers["Authorization"] = f"Bearer {token}"
            response = pool.request(self.command, url + self.path, body=body or None, headers=headers)
            exchanges.append((self.command, urlsplit(self.path), body, response))
            self.send_response_only(response.status)
            for name, value in response.headers.items():
                if name.lower() not in ("transfer-encoding", "connection"):
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.data)

        do_GET = do_POST = do_PUT = do_DELETE = forward  # noqa: N815 (the names of http.server)

    with (
        urllib3.PoolManager(retries=False, timeout=60) as pool,
        ThreadingHTTPServer(("127.0.0.1", 0), RecordingHandler) as server,
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def check(exchanges, client):
    """Raise AssertionError if an answer would disappoint the reader."""
    found = {}  # for each search, whether any of its pages has a result
    for method, url, body, response in exchanges:
        if response.status in (429, 503) and response is not exchanges[-1][-1]:
            continue  # The machine is busy, and the client has tried again.
        assert response.status < 400, response.data.decode()
        answer = response.json() if response.headers.get("Content-Type", "").startswith("application/json") else {}
        # A hint alone is no failure: one reminds every search for errors that access logs have no level.
        for doubt in ("warning", "suggestion", "rejected"):
            assert not answer.get(doubt), f"{doubt}: {answer[doubt]}"

        parameters = dict(parse_qsl(url.query))
        if url.path == "/v1/table":
            _check_table(answer)
        elif method == "PUT" and url.path.startswith("/v1/alerts/"):
            _check_rule(json.loads(body), client)
        elif url.path.startswith("/loki/api/v1/query"):
            _check_logql(parameters["query"], answer["data"]["result"])
        elif method == "GET" and url.path in RESULTS:
            query = parameters.get("q", "")
            found[url.path, query] = found.get((url.path, query)) or answer[RESULTS[url.path]]
            names = [parameters[name] for name in ("by", "group", "of") if name in parameters]
            if names and url.path == "/v1/counts":
                _groups(query, names, client)
    for (path, query), results in found.items():
        assert results, f"{path} finds nothing for {query}"


def _check_table(table):
    assert table["messages"], "the query finds nothing"
    assert table["rows"], "the table has no rows"
    for name, *cells in zip(table["columns"], *table["rows"], strict=True):
        assert any(cells), f"the column {name} is empty"


def _groups(query, names, client):
    """The number of matches in each group."""
    by = f"by {', '.join(names)}" if names else ""
    table = client.find_table({"q": f"{query} | stats count() {by}"})
    _check_table(table)
    return [row[-1] for row in table["rows"]]


def _check_rule(rule, client):
    """The log has what the rule watches, and enough of it. test_rules.py waits for real notifications."""
    query = rule.get("query", "")  # A digest needs none.
    if "| stats" in query:
        _check_table(client.find_table({"q": query}))
    else:
        counts = _groups(query, rule.get("by"), client)
        assert max(counts) > rule.get("above", 0), f"the rule would not fire for {max(counts)} matches"


def _check_logql(query, result):
    assert result, "the query finds nothing"
    for label in query.partition(" by (")[2].partition(")")[0].replace(",", " ").split():
        assert any(label in series["metric"] for series in result), f"no series has the label {label}"
