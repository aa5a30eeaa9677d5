"""Stand-ins for the parts of the collector around the one under test."""

import json

from scripts.collector.source_interface import Batch, Source


class MemoryState:
    """`restarted` gives the state that the next run would load."""

    interruption = ""
    flushes = 0

    def __init__(self, values=()):
        self.values = dict(values)

    def load(self, name, default=None):
        return self.values.get(name, default)

    peek = load

    def load_all(self, prefix):
        return [value for name, value in self.values.items() if name.startswith(prefix)]

    def set(self, name, value):
        self.values[name] = json.loads(json.dumps(value))
        if value is None:
            del self.values[name]

    def flush_next_commit(self):
        pass

    def commit(self):
        pass

    def restarted(self):
        return MemoryState(self.values)


class EndlessSource(Source):
    """Always has a batch whose position is its `name`, and notes what happens to its batches."""

    def __init__(self, name, query=""):
        self.name, self.query = name, query
        self.limits, self.events, self.polls = [], [], []
        self.backlog = 0
        self.starting = self.drained = False

    def poll(self, *, is_sending):
        self.polls.append(is_sending)

    def close(self):
        self.events.append("closed")

    def read(self, most_bytes, refused=()):
        self.limits.append(most_bytes)
        return None if self.query in refused else Batch([{"fields": {"name": self.name}}], self.name, self.query)

    def acknowledge(self, _batch, _results):
        self.events.append("acknowledged")

    def withdraw(self, _batch):
        self.events.append("withdrawn")

    def query_for(self, _batch):
        return self.query

    def is_starting(self):
        return self.starting

    def is_drained(self):
        return self.drained

    def backlog_bytes(self):
        return self.backlog
