"""`python -m tests.bench.small`: one host in a small container imports records, while people and rules read them.

Beside the import run a dashboard of twelve panels, a follower and ten alert rules. It exits with 1 if a process was
killed, a request failed, or the follower or a rule missed a match. It needs root for the control group.
"""

import contextlib
import json
import os
import random
import statistics
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path

import click

from tests.support.cgroups import ControlGroup
from tests.support.receiver import Receiver
from tests.support.served import Foreground, free_serve_address
from tests.support.waiting import eventually

BATCH_RECORDS, SENDERS = 5_000, 2
RULES = 10
MATCH_ONE_IN = 5_003  # of the records matches a rule, and is wanted by the follower
REFRESH_S = 5.0  # between the answer of a panel and its next request
LONGEST_S = 3_600  # of any request
TOP = "| sort n desc | limit 10"
PANELS = {
    "newest": ("/v1/messages", {"order": "desc", "limit": 100}),
    "one user": ("/v1/messages", {"q": "user=u7", "order": "desc"}),
    "errors": ("/v1/messages", {"q": "level>=error timeout", "order": "desc"}),
    "levels": ("/v1/counts", {"by": "@level", "step": "1m"}),
    "latency": ("/v1/counts", {"of": "took", "step": "1m"}),
    "fields": ("/v1/fields", {}),
    "patterns": ("/v1/patterns", {}),
    "paths": ("/v1/table", {"q": "| stats count(), p99(took) by path"}),
    "top users": ("/v1/table", {"q": f"| stats count() as n, p99(took) by user {TOP}"}),
    "top urls": ("/v1/table", {"q": f"| stats count() as n by url {TOP}"}),  # a group for each record
    "traces": ("/v1/table", {"q": "| stats distinct(trace) by host"}),
    "loki": ("/loki/api/v1/query", {"query": 'sum by (host) (count_over_time({host=~".+"} |= "timeout" [1h]))'}),
}

_opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass
class Outcome:
    """What a run has seen.

    Attributes:
        seconds: the durations of the successful requests, by panel.
        failures: the number of failed requests, by panel and reason.
        matches, followed, reported: the matches that were sent, that the follower got, and that rules reported.
    """

    seconds: dict = field(default_factory=lambda: defaultdict(list))
    failures: Counter = field(default_factory=Counter)
    matches: int = 0
    followed: int = 0
    reported: int = 0
    kills: int = 0
    peak_bytes: int = 0
    import_s: float = 0.0

    @property
    def is_right(self):
        return not self.failures and not self.kills and self.matches == self.followed == self.reported


class Workload:
    """The clients of the host at `url`."""

    def __init__(self, url, records, outcome):
        self._url, self._records, self._outcome = url, records, outcome
        self._starts = iter(range(0, records, BATCH_RECORDS))
        self.is_imported = threading.Event()

    def call(self, name, method, path, body=None):
        """The JSON of a response; None if the request has failed."""
        began_s = time.monotonic()
        try:
            request = urllib.request.Request(self._url + path, body, method=method)
            with _opener.open(request, timeout=LONGEST_S) as response:
                answer = json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                self._outcome.failures[name, f"{error.code} {error.read()[:300].decode()}"] += 1
        except (OSError, ValueError) as error:
            self._outcome.failures[name, repr(error)] += 1
        else:
            self._outcome.seconds[name].append(time.monotonic() - began_s)
            return answer
        return None

    def add_rules(self):
        """Half of them report each match, and the others compute a table of a window and never fire."""
        for number in range(RULES // 2):
            each = {"query": f"incident={number}", "cooldown": "0s"}
            window = {"query": f"host=web-{number} | stats max(took) as worst | where worst>5000", "window": "1m"}
            for kind, rule in {"each": each, "window": window}.items():
                body = json.dumps(rule | {"notify": ["ops"]}).encode()
                self.call("rules", "PUT", f"/v1/alerts/{kind}{number}", body)

    def send(self):
        for start in self._starts:
            numbers = range(start, min(start + BATCH_RECORDS, self._records))
            self.call("import", "POST", "/v1/ingest", "\n".join(json.dumps(_record(n)) for n in numbers).encode())

    def refresh(self, name):
        """Ask a panel's question until the import has ended, and once more."""
        path, parameters = PANELS[name]
        is_last = False
        while not is_last:
            is_last = self.is_imported.wait(REFRESH_S)
            self.call(name, "GET", f"{path}?{urllib.parse.urlencode(parameters)}")

    def follow(self):
        position = ""
        while True:
            is_last = self.is_imported.is_set()
            parameters = urllib.parse.urlencode({"position": position, "q": "incident=*", "wait": 2})
            if not (page := self.call("follower", "GET", f"/v1/messages?{parameters}")):
                return
            self._outcome.followed += len(page["messages"])
            position = page["next"]
            if is_last and not page["more"]:
                return


def _record(number):
    chance = random.Random(number)
    is_error = number % 50 == 0
    record = {
        "msg": f"upstream timeout after {chance.randrange(30)} s" if is_error else f"request {number} finished",
        "level": "error" if is_error else "info",
        "host": f"web-{number % 20}",
        "user": f"u{chance.randrange(200_000)}",
        "path": f"/api/{chance.randrange(40)}",
        "url": f"https://shop.example/catalog/search?category=garden&page={number % 40}&visit={number}",
        "trace": f"{chance.getrandbits(128):032x}",
        "took": round(chance.random() * 1_000, 1),
    }
    if number % MATCH_ONE_IN == 0:
        record["incident"] = number // MATCH_ONE_IN % (RULES // 2)
    return record


def run(folder, *, cores, memory_mb, records, checkout=None, options=()):
    """Run the workload on a new host, whose data and log are in `folder`. `options` are those of `serve`."""
    outcome = Outcome(matches=len(range(0, records, MATCH_ONE_IN)))
    with contextlib.ExitStack() as stack:
        receiver = stack.enter_context(Receiver())
        group = stack.enter_context(ControlGroup(cores=cores, memory_mb=memory_mb))
        config = folder / "config.toml"
        config.write_text(f'[notify.ops]\nkind = "webhook"\nurl = "{receiver.url}"\n')
        address = free_serve_address()
        command = [sys.executable, "-m", "scripts.cli", "serve", "--host", address, "--config", config]
        host = Foreground(
            [*command, "--data", folder / "data", *options],
            folder / "log",
            cwd=checkout,
            env=os.environ | {"XDG_STATE_HOME": str(folder)},
            preexec_fn=group.enter,
        )
        stack.callback(host.kill)
        host.wait_for("ready")
        workload = Workload(f"http://{address}", records, outcome)
        workload.add_rules()
        group.limit_cores()
        _load(workload, group, outcome)

        def has_all_reports():
            counts = {one["id"]: one["count"] for request in receiver.requests for one in request.notifications}
            outcome.reported = sum(counts.values())
            return outcome.reported >= outcome.matches

        with contextlib.suppress(AssertionError):  # the outcome tells
            eventually(has_all_reports, timeout_s=60 / cores)
        outcome.kills = group.kills
    return outcome


def _load(workload, group, outcome):
    """Run all clients to their end, and watch the memory meanwhile."""
    senders = [threading.Thread(target=workload.send, daemon=True) for _ in range(SENDERS)]
    readers = [threading.Thread(target=workload.refresh, args=[name], daemon=True) for name in PANELS]
    readers.append(threading.Thread(target=workload.follow, daemon=True))
    began_s = time.monotonic()
    for thread in (*senders, *readers):
        thread.start()
    while any(thread.is_alive() for thread in readers):
        outcome.peak_bytes = max(outcome.peak_bytes, group.anonymous_bytes)
        if not workload.is_imported.is_set() and not any(thread.is_alive() for thread in senders):
            outcome.import_s = time.monotonic() - began_s
            workload.is_imported.set()
        time.sleep(0.1)


@click.command()
@click.option("--cores", default=0.25, show_default=True)
@click.option("--memory-mb", default=512, show_default=True)
@click.option("--records", default=2_000_000, show_default=True)
@click.option("--checkout", type=click.Path(file_okay=False), help="Run the host from this folder instead.")
@click.option("--keep", type=click.Path(path_type=Path), help="A new folder in which its data and its log stay.")
@click.argument("options", nargs=-1)
def main(*, keep, **arguments):
    """Print the durations and failures of the requests. OPTIONS, after --, are passed to `threefold serve`."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = keep or Path(temporary)
        folder.mkdir(exist_ok=True)
        outcome = run(folder, **arguments)
    for name, seconds in outcome.seconds.items():
        median_s, longest_s = statistics.median(seconds), max(seconds)
        click.echo(f"{name:10} {len(seconds):5} requests, median {median_s:6.1f} s, longest {longest_s:6.1f} s")
    for (name, reason), count in outcome.failures.items():
        click.echo(f"FAILED {count} times: {name}: {reason}")
    click.echo(f"import: {outcome.import_s:.0f} s; peak: {outcome.peak_bytes >> 20} MiB; kills: {outcome.kills}")
    click.echo(f"matches: {outcome.matches}; followed: {outcome.followed}; reported: {outcome.reported}")
    sys.exit(0 if outcome.is_right else 1)


if __name__ == "__main__":
    main()
