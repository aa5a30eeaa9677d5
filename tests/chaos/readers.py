"""Readers that poll through changing facades while faults are injected, beside an import of old records."""

import itertools
import json
import threading
import time
from contextlib import closing, contextmanager, suppress
from functools import partial

from tests.support.http_client import CLIENT_ERRORS, HttpClient
from tests.support.waiting import eventually

POLL_S = 0.3  # between two polls of a reader
IMPORT_S = 0.5  # between two imports


class Readers:
    """One reader polls by position (`since`), the other after its last id (`after`).

    Args:
        addresses: host:port of each facade; each request goes to the next one.

    Attributes:
        got: the texts that each reader has got, by its parameter.
        imported: the texts of the records with an old time that were sent.
    """

    def __init__(self, addresses):
        self._addresses = addresses
        self._cursors = {"position": "", "after": ""}
        self.got = {"position": [], "after": []}
        self.imported = []

    @contextmanager
    def running(self):
        """Poll and import while the block runs."""
        stop = threading.Event()

        def repeat(work, pause_s):
            for address in itertools.cycle(self._addresses):
                if stop.wait(pause_s):
                    return
                work(address)

        works = [(self._import, IMPORT_S), *((partial(self._poll, name), POLL_S) for name in self.got)]
        threads = [threading.Thread(target=repeat, args=work) for work in works]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def missed(self, name, texts):
        """Let a reader read to the end; the number of these texts that it has not got."""
        eventually(lambda: self._poll(name, self._addresses[0]))
        return len(set(texts) - set(self.got[name]))

    def _poll(self, name, address):
        """Read one page; True if it was the last one."""
        with suppress(*CLIENT_ERRORS, KeyError), closing(HttpClient(address)) as http:
            page = http.call("GET", f"/v1/messages?limit=1000&{name}={self._cursors[name]}").document
            self.got[name] += [one["msg"] for one in page["messages"]]
            if name == "position" or page["messages"]:
                self._cursors[name] = page["next"] if name == "position" else page["messages"][-1]["id"]
            return not page["more" if name == "position" else "next"]
        return False

    def _import(self, address):
        self.imported.append(text := f"import {len(self.imported)}")
        body = json.dumps([{"log": text, "time": time.time() - 3_600}]).encode()
        with suppress(*CLIENT_ERRORS), closing(HttpClient(address)) as http:
            http.call("POST", "/v1/messages?msg_field=log&time_field=time", body, {"Content-Type": "application/json"})
