"""A client that retries as the Python client does, but is a coroutine.

An overload has thousands of waiting clients. With a thread for each, the trial itself would overload the machine.
"""

import asyncio
import http.client
import io
import json
import random
import time

from common import hostport
from scripts.client.client import RETRY_S
from scripts.client.connection import AGAIN, BACKOFF

ATTEMPT_S = 300.0  # The Python client waits this long for a server that passes its health check.


async def store_with_retries(ledger, hosts, batch):
    """Send a batch to one host after the other, in rounds, until it is acknowledged or RETRY_S have passed."""
    body = json.dumps(batch).encode()
    ends_s = time.monotonic() + RETRY_S
    not_before_s = dict.fromkeys(random.sample(hosts, len(hosts)), 0.0)
    for pause_s in BACKOFF.pauses():
        for host in [host for host, due_s in not_before_s.items() if due_s <= time.monotonic()]:
            try:
                status, headers, document = await asyncio.wait_for(post(host.address, body), ATTEMPT_S)
            except (OSError, EOFError):
                continue
            ledger.note(batch, document.get("results", []))
            if status == 200:
                return
            assert status in AGAIN, f"a batch got the status {status}: {document.get('message')}"
            not_before_s[host] = time.monotonic() + float(headers.get("Retry-After", 0))
        now_s = time.monotonic()
        if now_s >= ends_s:
            ledger.note_refusal("gave up")
            return
        next_round_s = max(now_s + pause_s, min(not_before_s.values()))
        await asyncio.sleep(min(next_round_s, ends_s) - now_s)


async def post(address, body):
    """The status, the headers and the JSON of the response to a batch."""
    reader, writer = await asyncio.open_connection(*hostport.split(address))
    try:
        head = f"POST /v1/messages HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\n"
        writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        status_line, _, lines = (await reader.readuntil(b"\r\n\r\n")).partition(b"\r\n")
        headers = http.client.parse_headers(io.BytesIO(lines))
        document = json.loads(await reader.readexactly(int(headers["Content-Length"])))
        return int(status_line.split()[1]), headers, document
    finally:
        writer.transport.abort()
