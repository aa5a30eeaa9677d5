"""The clients of the trials, and the ledger of what the cluster has acknowledged to them."""

import collections
import contextlib
import itertools
import json
import secrets
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

from scripts.client import Client, UnavailableError
from tests.support.http_client import CLIENT_ERRORS, client
from tests.support.waiting import eventually

LONGEST_S = 120.0  # of a request; the facade gives up much earlier unless it makes progress
RECOVERY_S = 30.0  # within which latency must be as before
PROBES = 7  # the posts whose median is the latency


class Series:
    """Messages with idempotency keys like those of the Python client, so that one node owns them all.

    A message's text is its key, and so is unique.
    """

    def __init__(self):
        self._name = secrets.token_hex(16)
        self._numbers = itertools.count()

    def message(self, *, padding_bytes=0):
        key = f"{self._name}{next(self._numbers):08}"
        return {"msg": key, "key": key} | ({"padding": secrets.token_hex(padding_bytes // 2)} if padding_bytes else {})

    def batch(self, size, *, padding_bytes=0):
        return [self.message(padding_bytes=padding_bytes) for _ in range(size)]


class Ledger:
    """Sends messages, and remembers the answers.

    Attributes:
        ids: the id of each acknowledged message, by its text.
        refusals: the number of failed requests, by their status or error.
        changed_ids: the number of repeats that got another id than the first attempt.
    """

    def __init__(self):
        self.ids = {}
        self.refusals = collections.Counter()
        self.changed_ids = 0
        self._lock = threading.Lock()

    def post(self, connection, body):
        """Send a message or a list of messages once. Returns True if all were acknowledged."""
        try:
            reply = connection.call(
                "POST", "/v1/messages", json.dumps(body).encode(), {"Content-Type": "application/json"}
            )
        except CLIENT_ERRORS as error:
            self.note_refusal(type(error).__name__)
            return False
        if isinstance(body, list):
            self.note(body, reply.document.get("results", []))
        elif reply.status < 300:
            self.note([body], [reply.document])
        if reply.status >= 300:
            self.note_refusal(str(reply.status))
        return reply.status < 300

    def store(self, hosts, batch):
        """Send a batch with the Python client, which retries on these hosts. Returns True if it was acknowledged."""
        results = []
        try:
            with Client([host.url for host in hosts], token="", proxy_loopback=False) as sender:
                results.extend(sender.store(json.dumps(message).encode() for message in batch))
        except UnavailableError:
            self.note_refusal("gave up")
            return False
        finally:
            self.note(batch, results)
        return True

    def wait_for_acknowledgement(self):
        """Return just after the next acknowledgement, which is the worst moment for a kill."""
        before = len(self.ids)
        eventually(lambda: len(self.ids) > before, timeout_s=LONGEST_S, pause=lambda: time.sleep(0.002))

    def audit(self, site, result):
        """Read the whole log, and compare it with the answers. Call this after the clients have ended."""
        stored = read_log(site.running[0])
        result.at_least("acknowledged", len(self.ids), 1)
        result.at_most("lost", len(self.ids.items() - set(stored)), 0)
        result.at_most("doubled", len(stored) - len(dict(stored)), 0)
        result.at_most("changed_ids", self.changed_ids, 0)

    def note(self, messages, results):
        with self._lock:
            for message, result in zip(messages, results, strict=False):
                is_confirmed = "index" not in result
                if is_confirmed and self.ids.setdefault(message["msg"], result["id"]) != result["id"]:
                    self.changed_ids += 1

    def note_refusal(self, reason):
        with self._lock:
            self.refusals[reason] += 1


class Posters(contextlib.AbstractContextManager):
    """Threads that post until the end of the `with` block, each request once.

    Attributes:
        acknowledged_s: for each thread, the times of its acknowledgements.
    """

    def __init__(self, ledger):
        self.acknowledged_s = []
        self._ledger = ledger
        self._ended = threading.Event()
        self._threads = ThreadPoolExecutor(64)
        self._futures = []

    def add(self, host, next_body, pause_s):
        times_s = []
        self.acknowledged_s.append(times_s)

        def post():
            with client(host.address, LONGEST_S) as connection:
                while not self._ended.wait(pause_s):
                    if self._ledger.post(connection, next_body()):
                        times_s.append(time.monotonic())

        self._futures.append(self._threads.submit(post))

    def wait_for_each(self, count, timeout_s=LONGEST_S):
        """Wait until each thread has got this many further acknowledgements."""
        goals = [(times_s, len(times_s) + count) for times_s in self.acknowledged_s]
        eventually(lambda: all(len(times_s) >= goal for times_s, goal in goals), timeout_s=timeout_s)

    def __exit__(self, *_):
        self._ended.set()
        self._threads.shutdown()
        for future in self._futures:
            future.result()


def plain_message():
    """A message without an idempotency key."""
    return {"msg": secrets.token_hex(12)}


def latency_s(ledger, hosts):
    """The median time of some single posts to the hosts in turn; infinite if one fails."""
    times_s = []
    for host in itertools.islice(itertools.cycle(hosts), PROBES):
        time.sleep(0.1)
        began_s = time.monotonic()
        with client(host.address, LONGEST_S) as connection:
            if not ledger.post(connection, plain_message()):
                return float("inf")
        times_s.append(time.monotonic() - began_s)
    return statistics.median(times_s)


def measure_recovery(ledger, hosts, before_s, result):
    """Require that latency returns to about `before_s` within RECOVERY_S from now."""
    began_s = time.monotonic()
    usual_s = 2 * before_s + 0.02  # medians of a few posts differ this much on a healthy cluster
    while (after_s := latency_s(ledger, hosts)) > usual_s and time.monotonic() - began_s < 3 * RECOVERY_S:
        pass
    result.note("latency_before_ms", 1_000 * before_s)
    result.note("latency_after_ms", 1_000 * after_s)
    result.at_most("recovery_s", time.monotonic() - began_s, RECOVERY_S)


def get(host, path, **query):
    """The JSON of a successful response; None after a failure."""
    with contextlib.suppress(*CLIENT_ERRORS), client(host.address, 30) as connection:
        reply = connection.call("GET", f"{path}?{urlencode(query)}")
        return reply.document if reply.status == 200 else None
    return None


def read_log(host):
    """The text and the id of every message."""
    stored, query = [], {"limit": 1_000}
    while True:
        page = eventually(lambda: get(host, "/v1/messages", **query), timeout_s=LONGEST_S)
        stored += [(message["msg"], message["id"]) for message in page["messages"]]
        if not page["next"]:
            return stored
        query["after"] = page["next"]
