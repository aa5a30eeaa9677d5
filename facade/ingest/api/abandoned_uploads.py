"""Lets a batch with idempotency keys keep its place in the queue when its client times out and retries.

Keys make a retry safe, but not cheap: it would be parsed again, and queue behind all other batches. Once that queue is
longer than the timeout of the clients or their proxy, no attempt is answered in time, and the retries keep it that way.

So an *abandoned* upload, whose client has left, runs to its end, and its response is kept for the retry. Until then, a
retry gets 503 without being parsed. A single message or a batch without keys gets that 503 too, because only parsing
would tell them apart, but their responses are not kept.

The keys still prevent duplicates if a retry is not recognised here. For shippers without keys,
`sending.repeated_requests` has to do that.
"""

import hashlib
from collections.abc import Callable
from functools import cached_property
from typing import NamedTuple

import falcon

from common.errors import OverloadError
from facade.api.write_route_helpers import WRITE_HEADERS
from facade.client_disconnects import PEER, HttpPeer
from facade.greenlet_scheduler import Scheduler
from facade.ingest.sending.repeated_requests import REMEMBER_S

SMALLEST_BYTES = 4_096  # A smaller body is so cheap to store again that it is not watched.
MEMORY_BYTES = 8 * 2**20  # of all kept responses: the results of about 80,000 messages
RESPONSE_BYTES = 1_000  # memory of a kept response without its body
_IDENTITY_KEYS = ("PATH_INFO", "QUERY_STRING", "CONTENT_TYPE", "HTTP_CONTENT_ENCODING", "HTTP_X_SCOPE_ORGID")

# Stores an upload and writes its response. If every record has a key and nothing has failed, it returns a function that
# makes the response body for a retry.
Store = Callable[[], Callable[[], bytes] | None]
_Identity = tuple[object, ...]


class _Upload:
    """A running request. `identity` is everything but the bytes of its body that a retry has in common with it."""

    def __init__(self, request: falcon.Request) -> None:
        context = request.context
        self.peer: HttpPeer = request.env[PEER]
        self.identity: _Identity = (
            *(context.client, context.topics, request.content_length, request.get_header("Idempotency-Key")),
            *map(request.env.get, _IDENTITY_KEYS),
        )
        self._body = request.env["wsgi.input"]

    @cached_property
    def digest(self) -> bytes:
        """The hash of the body, which has arrived whole. The read position is restored for the request's handler."""
        position = self._body.tell()
        self._body.seek(0)
        digest = hashlib.file_digest(self._body, "sha256").digest()
        self._body.seek(position)
        return digest


class _KeptResponse(NamedTuple):
    body: bytes
    headers: dict[str, str]
    expires_s: float


class AbandonedUploads:
    """The running batches of one process, and the responses that their clients have not waited for."""

    def __init__(self, memory_bytes: int = MEMORY_BYTES) -> None:
        self._free_bytes = memory_bytes
        self._running: list[_Upload] = []
        self._responses: dict[tuple[_Identity, bytes], _KeptResponse] = {}  # by identity and digest, the oldest first

    @property
    def awaits_retries(self) -> bool:
        """True if a response is kept, which its retry must get even while other batches are refused."""
        return bool(self._responses)

    def serve(self, request: falcon.Request, response: falcon.Response, store: Store, scheduler: Scheduler) -> None:
        """Answer a request with `store`, unless it is the retry of an abandoned upload.

        Raises:
            OverloadError: that upload is still running.
        """
        if PEER not in request.env or (request.content_length or 0) < SMALLEST_BYTES:
            store()
            return

        upload = _Upload(request)
        self._trim(scheduler.time())
        if self._repeats_running_upload(upload, scheduler):
            raise OverloadError(
                "an earlier attempt at this request is still being stored; send it again to get its result, but "
                "messages without an idempotency key are then stored twice"
            )
        if self._responses and (kept := self._responses.get((upload.identity, upload.digest))):
            response.data = kept.body
            response.set_headers(kept.headers)
            if not upload.peer.has_closed():  # Otherwise another retry will come for it.
                self._forget((upload.identity, upload.digest))
            return

        self._running.append(upload)
        try:
            body_for_retry = store()
            if body_for_retry and upload.peer.probe(scheduler.sleep):
                headers = {name: value for name in WRITE_HEADERS if (value := response.get_header(name))}
                self._keep(upload, _KeptResponse(body_for_retry(), headers, scheduler.time() + REMEMBER_S))
                self._trim(scheduler.time())
        finally:
            self._running.remove(upload)

    def _repeats_running_upload(self, upload: _Upload, scheduler: Scheduler) -> bool:
        """Check whether an equal upload is running, whose client has left."""
        # Compare the digests first: under overload, asking the kernel about each connection costs more than a hash.
        equal = [
            other for other in self._running if other.identity == upload.identity and other.digest == upload.digest
        ]
        earlier = next((other for other in equal if other.peer.has_closed()), None)
        # A client that closes without waiting for a response would not notice a 503, so its request must be stored.
        if earlier is None or not upload.peer.is_patient(scheduler.sleep):
            return False
        # A client that has closed its side may still read, and only a probe shows whether it has left. That is allowed
        # only while its request runs, which may end during `is_patient` or during the probe, because both sleep.
        return earlier in self._running and earlier.peer.probe(scheduler.sleep) and earlier in self._running

    def _keep(self, upload: _Upload, kept: _KeptResponse) -> None:
        key = (upload.identity, upload.digest)
        if key not in self._responses:
            self._responses[key] = kept
            self._free_bytes -= RESPONSE_BYTES + len(kept.body)

    def _forget(self, key: tuple[_Identity, bytes]) -> None:
        self._free_bytes += RESPONSE_BYTES + len(self._responses.pop(key).body)

    def _trim(self, now_s: float) -> None:
        """Forget the oldest responses, while they have expired or take too much memory."""
        while oldest := next(iter(self._responses), None):
            if self._free_bytes >= 0 and now_s < self._responses[oldest].expires_s:
                return
            self._forget(oldest)
