"""An HTTP server in the place of a facade that keeps the lines posted to it, and fails on request."""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Collector(ThreadingHTTPServer):
    """The server.

    Attributes:
        records: the objects that were stored.
        requests: the headers and the objects of each request.
        status: returns the status for the objects of a request; it may block.
    """

    def __init__(self, context):
        super().__init__(("127.0.0.1", 0), _Request)
        self.socket = context.wrap_socket(self.socket, server_side=True) if context else self.socket
        self.url = f"{'https' if context else 'http'}://127.0.0.1:{self.server_port}"
        self.records, self.requests, self.status = [], [], lambda _records: 200

    def texts(self):
        """The texts of the stored log records."""
        return [record["_msg"] for record in self.records]


class _Request(BaseHTTPRequestHandler):
    def do_POST(self):
        records = [json.loads(line) for line in self.rfile.read(int(self.headers["Content-Length"])).splitlines()]
        self.server.requests.append((self.headers, records))
        status, document = self.server.status(records), {"message": "the reason"}
        if status == 200:
            self.server.records += records
            document = {"results": [{"id": "an id"}] * len(records)}
        self.send_response(status)
        self.send_header("Content-Length", len(body := json.dumps(document).encode()))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextmanager
def collecting(context=None):
    """A running collector; with an SSL context it speaks https."""
    with Collector(context) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()
