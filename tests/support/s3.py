"""A small S3 server on loopback, with adjustable latency, outages and single faults.

It has one bucket, keeps its objects in memory, and does not verify signatures. Its clients get an explicit endpoint
and dummy keys, so they contact nothing else.

    with s3_mock(latency_s=(0.03, 0.1)) as s3, s3.in_environment():
        ...  # start nodes with `url = s3.url`
        s3.is_down = True
"""

import base64
import collections
import contextlib
import hashlib
import os
import random
import re
import socket
import sys
import threading
import zlib
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from unittest import mock
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.sax.saxutils import escape, unescape

BUCKET, PREFIX = "logs", "test"
CHUNK_BYTES = 16_384  # a throttled response is sent in parts of this size


class Request(NamedTuple):
    """A request as a hook sees it. `key` includes the prefix, and is empty for a listing or a bulk delete."""

    method: str
    key: str
    query: dict
    headers: Message
    body: bytes


class Fault(NamedTuple):
    """What a hook returns to fail a request.

    Attributes:
        status: the HTTP status; 0 closes the connection without a response.
        code: S3's error code, such as "SlowDown".
        message: S3's error text.
        applied: True if the request takes effect nevertheless.
        stall_after: instead of an error, send this many bytes of the regular body, and then nothing more.
    """

    status: int = 0
    code: str = ""
    message: str = ""
    applied: bool = False
    stall_after: int | None = None


class S3Mock(ThreadingHTTPServer):
    """The server. A test may change its attributes at any time.

    Attributes:
        url: the `url` for `[archive]`.
        environ: the variables with which a client reaches the server.
        objects: the content of each key.
        requests: the number of requests by HTTP method, failed ones included.
        latency_s: the delay of each request, or the (shortest, longest) range of a random delay.
        bytes_per_s: the rate at which each response body is sent; 0 is unlimited.
        is_down: True during an outage, in which every connection is closed without a response.
        hook: gets each Request, and returns a Fault or None. It may change the headers, or block in `pause`.
        page_size: the number of keys in one page of a listing.
    """

    request_queue_size = 256
    daemon_threads = False  # so that closing the server waits for them

    def __init__(self, latency_s=0.0):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"s3://{BUCKET}/{PREFIX}"
        self.environ = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.server_port}",
            "AWS_ACCESS_KEY_ID": "dummy",
            "AWS_SECRET_ACCESS_KEY": "dummydummy",
            "AWS_REGION": "us-east-1",
            "NO_PROXY": "127.0.0.1",
        }
        self.objects, self.requests = {}, collections.Counter()
        self.latency_s, self.bytes_per_s, self.is_down, self.page_size = latency_s, 0, False, 1_000
        self.hook = lambda _request: None
        self._lock, self._closing, self._connections = threading.Lock(), threading.Event(), set()

    def in_environment(self):
        """A block in which this process and its new children have `environ`, and no other AWS_* variables."""
        others = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        return mock.patch.dict(os.environ, others | self.environ, clear=True)

    def fail_next(self, method, *faults):
        """Set a hook that answers the next requests with this HTTP method with one fault each."""
        pending = collections.deque(faults)

        def hook(request):
            with self._lock:
                return pending.popleft() if pending and request.method == method else None

        self.hook = hook

    def names(self, folder=""):
        """The sorted names below the prefix of `url` that start with `folder`."""
        keys = list(self.objects)
        return sorted(key.removeprefix(f"{PREFIX}/") for key in keys if key.startswith(f"{PREFIX}/{folder}"))

    def pause(self, seconds=None):
        """Block for some time, or until the server stops."""
        self._closing.wait(seconds)

    def respond(self, bucket, request):
        """The status, headers and body for a request, and the fault that applies to it."""
        with self._lock:
            self.requests[request.method] += 1
        latency_s = self.latency_s
        self.pause(random.uniform(*latency_s) if isinstance(latency_s, tuple) else latency_s)
        fault = Fault() if self.is_down else self.hook(request)
        if fault is None or fault.applied or fault.stall_after is not None:
            with self._lock:
                response = self._apply(request) if bucket == BUCKET else _error(404, "NoSuchBucket")
        if fault is not None and fault.stall_after is None:
            response = _error(fault.status, fault.code, fault.message)
        return *response, fault

    def stop(self):
        """Stop accepting connections, and end all that are open."""
        self.shutdown()
        self._closing.set()
        for connection in list(self._connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def process_request(self, request, client_address):
        self._connections.add(request)
        super().process_request(request, client_address)

    def close_request(self, request):
        self._connections.discard(request)
        super().close_request(request)

    def handle_error(self, request, client_address):
        if not isinstance(sys.exception(), OSError):  # clients time out, and are killed
            super().handle_error(request, client_address)

    def _apply(self, request):
        if request.method == "PUT":
            return self._put(request)
        if request.method == "DELETE":
            self.objects.pop(request.key, None)
            return 204, {}, b""
        if request.method == "POST" and "delete" in request.query:
            keys = re.findall("<Key>(.*?)</Key>", request.body.decode())
            for key in keys:
                self.objects.pop(unescape(key), None)
            deleted = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
            return 200, {}, f"<DeleteResult>{deleted}</DeleteResult>".encode()
        if request.method == "POST":
            return _error(501, "NotImplemented")
        return self._list(request.query) if "list-type" in request.query else self._get(request)

    def _put(self, request):
        checksum = request.headers["x-amz-checksum-sha256"]
        if checksum and base64.b64decode(checksum) != hashlib.sha256(request.body).digest():
            return _error(400, "BadDigest")
        if request.headers["If-None-Match"] == "*" and request.key in self.objects:
            return _error(412, "PreconditionFailed")
        self.objects[request.key] = request.body
        return 200, _metadata(request.body), b""

    def _get(self, request):
        if (data := self.objects.get(request.key)) is None:
            return _error(404, "NoSuchKey")
        if not (wanted := re.fullmatch(r"bytes=(\d*)-(\d*)", request.headers["Range"] or "")):
            return 200, _metadata(data), data
        first, last = wanted.groups()
        start = int(first) if first else max(len(data) - int(last), 0)
        end = min(int(last) + 1, len(data)) if first and last else len(data)
        if start >= end:
            return _error(416, "InvalidRange")
        return 206, _metadata(data) | {"Content-Range": f"bytes {start}-{end - 1}/{len(data)}"}, data[start:end]

    def _list(self, query):
        after = query.get("continuation-token") or query.get("start-after", "")
        keys = sorted(key for key in list(self.objects) if key.startswith(query.get("prefix", "")) and key > after)
        page = keys[: self.page_size]
        text = "".join(
            f"<Contents><Key>{escape(key)}</Key><Size>{len(self.objects[key])}</Size>"
            "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for key in page
        )
        if len(keys) > len(page):
            text += f"<IsTruncated>true</IsTruncated><NextContinuationToken>{escape(page[-1])}</NextContinuationToken>"
        return 200, {}, f"<ListBucketResult>{text}</ListBucketResult>".encode()


@contextlib.contextmanager
def s3_mock(latency_s=0.0):
    """A running S3Mock with an empty bucket. Its threads and connections end with the block."""
    with S3Mock(latency_s) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.stop()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        url, length = urlsplit(self.path), int(self.headers.get("Content-Length", 0))
        bucket, _, key = unquote(url.path).removeprefix("/").partition("/")
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        request = Request(self.command, key, query, self.headers, self.rfile.read(length))
        if len(request.body) < length:  # the client died during its upload
            self.close_connection = True
            return
        status, headers, body, fault = self.server.respond(bucket, request)
        if not status:
            self.close_connection = True
            return
        self.send_response(status)
        for name, value in (headers | {"Content-Length": len(body)}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self._send(body, fault.stall_after if fault else None)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET  # noqa: N815 - the names are those of http.server

    def log_message(self, *_):
        pass

    def _send(self, body, stall_after):
        sent, rate = body[:stall_after], self.server.bytes_per_s
        step = CHUNK_BYTES if rate else len(sent) + 1
        for start in range(0, len(sent), step):
            chunk = sent[start : start + step]
            self.server.pause(len(chunk) / rate if rate else 0)
            self.wfile.write(chunk)
        if len(sent) < len(body):
            self.server.pause()
            self.close_connection = True


def _metadata(data):
    return {"ETag": f'"{zlib.crc32(data):08x}"', "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}


def _error(status, code, message=""):
    return status, {}, f"<Error><Code>{code}</Code><Message>{escape(message)}</Message></Error>".encode()
