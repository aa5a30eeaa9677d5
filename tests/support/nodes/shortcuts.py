"""Random logs and searches, to compare the shortcuts of the query engine with the plain scan."""

import asyncio
import contextlib
import random
from unittest.mock import patch

from common import ids
from common.alerts.evaluator_protocol import Match, Watch
from nodes.query import part_indexer, shortcut_hooks, shortcuts
from nodes.query.query_engine import Scanner
from nodes.storage.value_types import Range, SegmentLimits
from tests.support.facade import NODES, MemorySystem
from tests.unit.nodes.query.small_logs import ORIGINS, message, search_of

HOUR_S = 3_600
START_S = 1_700_002_800  # a whole hour
TEXTS = [
    "Disk full",
    "disk {n} is slow",
    "took {n} ms from 192.0.2.{n} port 22",
    "id 4711{n}99 user=eve",
    "Jan  2 03:04:05 box sshd[{n}]: accepted",
    "ERROR pay{n}\nTypeError: bad order {n}\n    at charge{n} (/app/bank.js:9:11)",
    "ERROR IoError: closed\n    at read (/app/a.js:{n}:1)",
    "ERROR IOError: closed\n    at read (/app/a.js:{n}:1)",
    "ERROR Straße \x1b[1mclosed\x1b[0m",
]
LINES = ['{{"msg":"paid \\"{n}\\"","took":{n},"zone":"own"}}', "level=warn msg=slow took={n}", "GET /cart/{n} paid"]
SMALL_INPUTS = {  # With these limits, a log of a few hundred messages is long enough for each shortcut.
    "nodes.query.shortcuts.cutting.FEW_TEXTS": 0,
    "nodes.query.shortcuts.line_sizes.LEAST_FIELDS": 0,
    "nodes.query.shortcuts.prefilter.FEW_BYTES": 0,
    "nodes.query.shortcuts.remembered_parts.LEAST_PRUNING_S": 0,
    "nodes.query.shortcuts.unique_keys.FEW_ROWS": 20,
    "nodes.query.scan.loop.THREAD_ROWS": 26,
}
TIME_LIMITS = [  # No answer may depend on the speed of the machine.
    *(
        f"advisor.{name}"
        for name in (
            "field_and_value_lookups.CHECK_S",
            "field_and_value_lookups.PROBE_S",
            "missed_match_warnings.SEARCH_S",
            "unparsable_value_warnings.SEARCH_S",
        )
    ),
    *(f"message_patterns.{name}" for name in ("RANGE_S", "EXAMPLES_S")),
]
SEARCHES = [
    "disk -slow",
    '"disk 3" OR 4711399 OR strasse',
    'msg~"took [12] ms" -service=cart',
    "n>=8 OR n<=0 OR tags=x",
    "@service=sshd OR level>=error",
    "user=eve",
    "took>2",
]


class RandomLog:
    """Three hours in merged runs, overlapping files and unsealed rows. Many times and numbers are equal."""

    def __init__(self, seed):
        self.chance = random.Random(seed)
        self.system = MemorySystem()
        self.http = self.system.http()
        self.journal = self.system.tables.journal
        self.journal.maintenance.sealing = True
        self.journal.engine.sizes = SegmentLimits(segment_rows=40, group_rows=16, indexed_rows=1, unmerged=0)
        for journal in (self.journal, *(node.journal for node in self.system.nodes.values())):
            journal.scan_s = 600
        self.stored = []

    def fill(self):
        self.add(70, hour=0)
        self.merge()
        for hour in (1, 1, 2):
            self.add(25, hour)
            self.seal(has_kinds=hour == 2)
        for app in ("web", "api"):
            self.push(app)
            self.seal(has_kinds=app == "web")
        self.add(6, hour=2)

    def add(self, count, hour):
        chance = self.chance
        messages = []
        for _ in range(count):
            rare = {"took": chance.choice([1, 2.5, 7, "slow" if hour == 1 else 9]), "tags": '["x"]'}
            rare["err"] = chance.choice(["HttpError: a", "HTTPError: a"])
            fields = {name: value for name, value in rare.items() if chance.random() < 0.3}
            fields |= chance.choice([{"service": "cart"}, {"service": "shop"}, {"service": "cart"} if hour else {}])
            fields["ref"] = f"r{(len(self.stored) + len(messages)) % 145}"  # The last few repeat.
            text = chance.choice(TEXTS).format(n=chance.randrange(4))
            n = chance.randint(*[(0, 8), (3, 5), (0, 9)][hour])
            messages.append(message(text, ms=1_000 * self._time_s(hour), n=n, **fields))
        self.system.store(messages)
        self.stored += messages

    def push(self, app):
        lines = [self.chance.choice(LINES).format(n=self.chance.randrange(4)) for _ in range(15)]
        values = [[f"{self._time_s(hour=1)}000000000", line] for line in lines]
        labels = {"app": app, "zone": "eu"} if app == "api" else {"app": app}
        response = self.http.simulate_post(
            "/loki/api/v1/push", json={"streams": [{"stream": labels, "values": values}]}
        )
        assert response.status_code == 204

    def seal(self, *, has_kinds=False):
        engine = self.journal.engine
        sizes = engine.sizes._replace(kinds=part_indexer.INDEXER._replace(least_rows=1)) if has_kinds else engine.sizes
        with patch.object(engine, "sizes", sizes):
            asyncio.run(engine.sealer.seal_all())

    def merge(self):
        asyncio.run(self.journal.engine.compactor.compact())

    def erase(self, erased):
        assert self.http.simulate_delete(f"/v1/messages/{erased.id}").status_code < 300

    def expire(self, minutes):
        cutoffs = asyncio.run(self.journal.plan_cutoffs(ids.first_id(1_000 * (START_S + 60 * minutes))))
        records = tuple(record._replace(sequence=number) for number, record in enumerate(cutoffs, 1))
        asyncio.run(self.system.nodes[NODES[0]].commit(Range(ORIGINS[0], 0, len(records), records)))

    def ask(self, path, params, minutes=(-30, 240)):
        start, end = (ids.text_of_ms(1_000 * (START_S + 60 * minute)) for minute in minutes)
        bounds = {"start": start, "end": end, "step": 1_800} if "loki" in path else {"from": start, "to": end}
        response = self.http.simulate_get(path, params=params | bounds)
        assert response.status_code == 200, response.text
        answer = response.json
        answer.get("data", {}).pop("stats", None)
        return {name: value for name, value in answer.items() if name not in ("node", "took_ms")}

    def watch(self, position=""):
        watches = tuple(Watch(search=search_of(query), position=position) for query in SEARCHES)
        return asyncio.run(Scanner(self.journal).match(Match(watches=watches), dict(self.system.tables.vector), []))

    def _time_s(self, hour):
        return START_S + hour * HOUR_S + self.chance.choice([0, 1_800, self.chance.randrange(HOUR_S)])


def switched_off(*names):
    return patch.object(shortcut_hooks, "switched_off", set(names))


@contextlib.contextmanager
def random_log(seed):
    log = RandomLog(seed)
    with contextlib.closing(log.system.scheduler), contextlib.ExitStack() as patches, switched_off():
        for target, value in SMALL_INPUTS.items():
            patches.enter_context(patch(target, value))
        for name in TIME_LIMITS:
            patches.enter_context(patch(f"facade.query.{name}", 600))
        yield log


def compare(ask, *arguments):
    """Ask with all shortcuts and with none. If the answers differ, name the shortcuts without which they agree."""

    def without(*names):
        with switched_off(*names):
            return ask(*arguments)

    plain = without(shortcut_hooks.ALL)
    suspects = (name for name in ["remembered_parts", *shortcuts.NAMES] if without(name, "remembered_parts") == plain)
    assert without() == plain, f"{arguments} is wrong with {next(suspects, 'several shortcuts')}"
    return plain
