"""The seeded lines and files of one size. The hosts of both checkouts get the same ones."""

import gzip
import json
import random
import time
from collections import defaultdict
from functools import cached_property
from itertools import islice

from tests.bench.measure.logs import MixedLogs
from tests.bench.measure.text_logs import TextLogs

GROWTH = 10
# The amounts of the small size. The large one has GROWTH times as much of each.
AMOUNTS = {
    "lines": 10_000,
    "kinds": 500,
    "services": 20,
    "searches": 100,
    "rules": 100,
    "marks": 100,
    "notes": 20,
    "files": 50,
    "gzip_lines": 20_000,
    "batch": 50,  # records in one request
}
# What the product accepts, less what the timed requests add. A Grafana panel has at most 500 series.
LIMITS = {"services": 400, "searches": 1_000, "rules": 1_000, "marks": 9_000, "notes": 900, "batch": 10_000}
HOUR_S, DAY_S = 3_600, 86_400
RANGE_S = 23 * HOUR_S  # Most lines are this recent, so that they stay in the last day during a run.
EARLIER_DAYS = 6  # Changes compares with these days, which have a tenth as many lines.
PUSH_LINES = 2_000
LINES_OF_A_KIND = 3
LINES_OF_A_FILE = 40


class Inputs:
    """Writes the log's lines into a folder, and the collector's files on demand.

    Attributes:
        amounts: AMOUNTS at this size.
        kinds: the service and the text of each invented kind of error.
        facts: what the steps of the plan may name, such as `$trace_id`.
    """

    def __init__(self, folder, seed, scale, factor):
        self._folder, self._seed = folder, seed
        self._rng = random.Random(seed)
        self._logs = MixedLogs(seed)
        self.amounts = {
            name: factor * min(max(2, round(amount * scale)), LIMITS.get(name, float("inf")) // GROWTH)
            for name, amount in AMOUNTS.items()
        }
        services = [self._word() for _ in range(self.amounts["services"])]
        self.kinds = [
            (services[number % len(services)], " ".join(self._word() for _ in range(5)))
            for number in range(self.amounts["kinds"])
        ]
        end_s = int(time.time())
        self.facts = self.amounts | {"from": end_s - RANGE_S, "to": end_s, "service": services[0]}
        self.facts |= {"kind": self.kinds[0][1], "last_kind": self.kinds[-1][1], "inputs": folder}
        folder.mkdir()
        self._write_pushes()

    def pushes(self):
        """The bodies that fill the log, in the order of their times."""
        with (self._folder / "pushes").open("rb") as file:
            yield from file

    @cached_property
    def batch(self):
        """The lines of one request."""
        return self._logs.lines(self.amounts["batch"])

    @cached_property
    def push(self):
        return self._logs.push_of(self.batch)

    def write_files(self):
        """Write `files/*.log` and `large.log.gz` for the collector, unless they exist."""
        folder = self._folder / "files"
        try:
            folder.mkdir()
        except FileExistsError:  # The other checkout is writing them, and the next step waits for both calls.
            return
        logs = TextLogs(self._folder / "text", self._seed)
        count = 3 * (self.amounts["gzip_lines"] + self.amounts["files"] * LINES_OF_A_FILE)
        logs.append(self.facts["from"] + RANGE_S * number / count for number in range(count))
        with logs.paths[0].open("rb") as lines:  # of nginx, which writes two in five
            for number in range(self.amounts["files"]):
                (folder / f"site{number}.log").write_bytes(b"".join(islice(lines, LINES_OF_A_FILE)))
            with gzip.open(self._folder / "large.log.gz", "wb", compresslevel=1) as file:
                file.writelines(islice(lines, self.amounts["gzip_lines"]))

    def _write_pushes(self):
        count, first_s = self.amounts["lines"], self.facts["from"]
        earlier = count // 10
        with (self._folder / "pushes").open("wb") as file:
            for lines in self._batches(earlier, first_s - EARLIER_DAYS * DAY_S, EARLIER_DAYS * DAY_S):
                file.write(self._logs.push_of(lines) + b"\n")
            for lines in self._batches(count, first_s, RANGE_S):
                file.write(self._logs.push_of(lines) + b"\n")
                if "trace_id" not in self.facts:  # An early line, which a search from the end finds last.
                    self.facts["trace_id"] = next(line.trace_id for line in lines if line.trace_id)
                    text = next(line.text for line in lines if "passenger" in line.text)
                    self.facts["number"] = text.partition("passenger ")[2].split()[0]
            for start in range(0, len(self.kinds), PUSH_LINES):
                file.write(self._push_of_kinds(self.kinds[start : start + PUSH_LINES]) + b"\n")
        self.facts["recent"] = count + LINES_OF_A_KIND * len(self.kinds)
        self.facts["stored"] = self.facts["recent"] + earlier

    def _batches(self, count, first_s, range_s):
        step_ms = 1_000 * range_s / count
        for start in range(0, count, PUSH_LINES):
            first_ms = 1_000 * first_s + start * step_ms
            yield self._logs.lines(min(PUSH_LINES, count - start), first_ms=first_ms, step_ms=step_ms)

    def _push_of_kinds(self, kinds):
        values = defaultdict(list)
        for service, text in kinds * LINES_OF_A_KIND:
            time_ns = self._rng.randrange(self.facts["from"] * 10**9, self.facts["to"] * 10**9)
            values[service].append((str(time_ns), json.dumps({"level": "error", "msg": text, "release": "1.4.0"})))
        streams = [{"stream": {"namespace": "shop", "app": name}, "values": values[name]} for name in values]
        return json.dumps({"streams": streams}).encode()

    def _word(self):
        return "".join(self._rng.choice("klmnprstvz") + self._rng.choice("aeiou") for _ in range(4))
