"""Records to search, the answers to searches and tables, and records that arrive during a live read."""

import json
import re
from contextlib import nullcontext

from scripts.launcher.background_processes import ROOT

MANUAL = (ROOT / "docs/reference/queries.md").read_text() + (ROOT / "docs/reference/http.md").read_text()
EVENTS = {"Accept": "text/event-stream"}


def table(header):
    """The cells of the manual's table with this header."""
    lines = MANUAL.split(header)[1].split("\n\n")[0].splitlines()[2:]
    return [[cell.strip(" `").replace(r"\|", "|") for cell in re.split(r"(?<!\\)\|", line)[1:-1]] for line in lines]


RECORDS = [{"_msg": text, **json.loads(fields)} for _, text, fields in table("| # | text |")]


def numbers(messages):
    """The numbers that messages have in the manual."""
    texts = [record["_msg"] for record in RECORDS]
    return " ".join(str(texts.index(message["msg"]) + 1) for message in messages)


class Arrivals:
    """Stands in for the subscriptions. Each wait of a reader stores the next batch, until none is left."""

    max_store_ms = 20_000
    is_attached = False

    def __init__(self, system, *batches):
        self._system = system
        self._batches = list(batches)

    def within(self, _topics):
        return self

    def subscribed(self):
        return nullcontext(self)

    def wait(self, _timeout_s):
        if not self._batches:
            return False
        self._system.store(self._batches.pop(0))
        return True

    def attach(self):
        """The reader stays detached, so it reads by itself."""

    def end(self):
        self._batches.clear()
