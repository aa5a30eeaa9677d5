"""Alerts on three `serve` hosts that are killed in pairs and split, with a receiver that is down for a while.

    python -m tests.chaos.alerts [--matches 10000] [--outage-s 120] [--loopback]

Matches are posted in lots, by which the rule groups them, so that a repeat in one lot cannot hide a loss in another.
Each complete lot must also end up firing in a threshold, in a computed rule and, since nothing follows, in an absence.
The hosts are network namespaces, which need root. With `--loopback` a host is stopped with SIGSTOP instead of cut off.
"""

import argparse
import json
import os
import random
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import click
import psutil

from common import hostport, ids
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.chaos.faults.hosts import Hosts
from tests.support.forking import templates
from tests.support.http_client import CLIENT_ERRORS, client
from tests.support.receiver import Receiver
from tests.support.served import LONGEST_S, Foreground, wait_until_in_sync
from tests.support.waiting import eventually

NUMBERS = (1, 2, 3)
BATCH, LOT = 20, 100  # matches in a request, and in a lot
BACK_MS = 5 * 3_600_000  # the age of every tenth match
DATED = "/v1/messages?msg_field=msg&time_field=time&key_field=key"
FAULT_S = 15.0  # how long a fault lasts: longer than a takeover
SETTLE_S = 400  # for the notifications after a fault, whose retries have backed off
CALM_LIMIT_S, TAKEOVER_LIMIT_S = 2.0, 15.0  # from a POST to its notification
RECENT = LOT - LOT // 10  # the matches of a lot that are not dated back
CONDITIONS = {
    "large": {"query": "service=billing", "by": "lot", "above": RECENT - 1, "window": "30m", "every": "5s"},
    "complete": {
        "query": f"service=billing | stats count() as n by lot | where n={RECENT}",
        "window": "30m",
        "every": "2s",
    },
    "silent": {"query": "service=billing", "by": "lot", "absent": "2s"},
}


class Site:
    """Three hosts and a receiver; on loopback unless there is a `network` of Hosts."""

    def __init__(self, folder, network=None):
        self.folder, self.network, self.running, self._starts = folder, network, {}, 0
        prefix = f"127.{random.randrange(1, 255)}.{random.randrange(255)}"
        port = hostport.split(free_addresses(1)[0])[1]
        self.ips = {number: network.address(number) if network else f"{prefix}.{number}" for number in NUMBERS}
        self.facades = {number: f"{ip}:{port}" for number, ip in self.ips.items()}
        self.receiver = Receiver(host=network.address(254) if network else "127.0.0.1")
        self.config = folder / "config.toml"
        self.config.write_text(
            f'[storage]\nengine = "embedded"\n[notify.ops]\nkind = "webhook"\nurl = "{self.receiver.url}"\n'
        )

    def data(self, number):
        return ("--data", str(self.folder / f"host{number}"))

    def start(self, *numbers, checkout=ROOT):
        """Start hosts, and wait until all three are in sync."""
        for number in numbers:
            within = self.network.within(self.ips[number]) if self.network else ()
            serve = ("serve", "--host", self.facades[number], "--peers", ",".join(self.facades.values()))
            self._starts += 1
            self.running[number] = Foreground(
                [*within, *templates.python_m_in(checkout), "scripts.cli", *serve, *self.data(number)],
                self.folder / f"{self._starts}-host{number}.log",
                cwd=checkout,
                env=os.environ | {"THREEFOLD_CONFIG": str(self.config), "THREEFOLD_INSECURE": "true"},
            )
        wait_until_in_sync(*self.facades.values())

    def kill(self, *numbers):
        """Kill all processes of hosts at once."""
        for number in numbers:
            self._signal(number, signal.SIGKILL)
        for number in numbers:
            self.running.pop(number).kill()

    @contextmanager
    def cut_off(self, number):
        """Separate a host from the others. In a namespace, it still reaches the clients and the receiver."""
        if self.network:
            self.network.split([{number}, set(NUMBERS) - {number}])
        else:
            self._signal(number, signal.SIGSTOP)
        try:
            yield
        finally:
            if self.network:
                self.network.heal()
            else:
                self._signal(number, signal.SIGCONT)

    def call(self, method, path, body=None, numbers=NUMBERS):
        """The document of the first success; the request goes to the hosts in turn."""

        def attempt():
            for number in random.sample(numbers, len(numbers)):
                with suppress(*CLIENT_ERRORS), client(self.facades[number]) as connection:
                    headers = {"Content-Type": "application/json"}
                    reply = connection.call(method, path, body and json.dumps(body).encode(), headers)
                    assert not 400 <= reply.status < 429, reply
                    if reply.status < 300:
                        return [reply.document]
            return None

        return eventually(attempt, timeout_s=LONGEST_S)[0]

    def evaluator(self):
        """The number of the evaluating host."""
        address = eventually(lambda: self.call("GET", "/v1/alerts")["evaluator"])
        return next(number for number, ip in self.ips.items() if ip == hostport.split(address)[0])

    def received(self, rule):
        """(monotonic time, document) for each notification of a rule."""
        requests = [request for request in self.receiver.requests[:] if request.json["rule"] == rule]
        return [(request.arrived_s, document) for request in requests for document in request.notifications]

    def close(self):
        self.kill(*self.running)
        self.receiver.down()

    def _signal(self, number, which):
        for process in reversed(self.running[number].family()):
            with suppress(psutil.NoSuchProcess):
                process.send_signal(which)


class Trial:
    """Posts matches during faults, and judges the notifications.

    Attributes:
        lots: for each lot, the phase in which it was posted.
        repeats: for each phase, the notifications that came again, and the matches that were counted again.
        violations: the broken promises.
    """

    def __init__(self, site, fault_s=FAULT_S):
        self.site, self.fault_s = site, fault_s
        self.lots, self.repeats, self.violations, self._probes = {}, {}, [], 0
        site.call("PUT", "/v1/alerts/lots", {"query": "service=billing", "by": "lot", "notify": ["ops"]})
        site.call("PUT", "/v1/alerts/probe", {"query": "service=probe", "notify": ["ops"]})
        for name, rule in CONDITIONS.items():
            site.call("PUT", f"/v1/alerts/{name}", rule | {"notify": ["ops"]})

    def probe(self, pause_s=0):
        """The seconds from a POST to its notification; a pause before it varies the evaluator's phase."""
        time.sleep(pause_s)
        self._probes += 1
        text, began_s = f"probe-{self._probes}-end", time.monotonic()
        self.site.call("POST", "/v1/messages", [{"msg": text, "service": "probe", "key": text}], [*self.site.running])

        def arrivals():
            return [at_s for at_s, document in self.site.received("probe") if text in json.dumps(document)]

        return eventually(arrivals, timeout_s=SETTLE_S)[0] - began_s

    def phase(self, name, lots, faults=()):
        """Post lots during faults, which are functions that heal what they break; then wait for all notifications."""
        before, names = self._surplus(), [f"lot{len(self.lots) + index}" for index in range(lots)]
        self.lots |= dict.fromkeys(names, name)
        is_over = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            posting = pool.submit(self._post, names, len(faults) * self.fault_s * 1.3, is_over)
            try:
                for fault in faults:
                    fault()
            finally:
                is_over.set()
            posting.result()
        with suppress(AssertionError):
            eventually(lambda: not (self._missing() or self._not_firing()) and self._is_idle(), timeout_s=SETTLE_S)
        self.repeats[name] = tuple(now - then for now, then in zip(self._surplus(), before, strict=True))
        if missing := self._missing():
            self.violations.append(f"{name}: matches in no notification: {missing}")
        if not_firing := self._not_firing():
            self.violations.append(f"{name}: groups that the receiver does not know to fire: {not_firing}")
        if not faults and any(self.repeats[name]):
            self.violations.append(f"{name}: repeats without a fault: {self.repeats[name]}")
        click.echo(f"{name}: {lots * LOT} matches; repeated (notifications, matches): {self.repeats[name]}")

    def kill_pair(self):
        """Kill the evaluating host and another one."""
        evaluator = self.site.evaluator()
        pair = (evaluator, random.choice([number for number in NUMBERS if number != evaluator]))
        self.site.kill(*pair)
        time.sleep(self.fault_s)
        self.site.start(*pair)

    def split(self):
        """Cut off the evaluating host."""
        with self.site.cut_off(self.site.evaluator()):
            time.sleep(self.fault_s)
        self.site.start()

    def restart(self):
        """Stop and start the evaluating host in order, which is no fault."""
        evaluator = self.site.evaluator()
        self.site.running.pop(evaluator).stop()
        time.sleep(self.fault_s)
        self.site.start(evaluator)

    def outage(self, seconds, faults):
        """The faults with the receiver down, for at least some seconds."""
        ends_s = []

        def begin():
            self.site.receiver.down()
            ends_s.append(time.monotonic() + seconds)

        def end():
            time.sleep(max(ends_s[0] - time.monotonic(), 0))
            self.site.receiver.up()

        return [begin, *faults, end]

    def takeover(self):
        """The seconds from the death of the evaluating host to the notification of a POST that follows at once."""
        evaluator, began_s = self.site.evaluator(), time.monotonic()
        with self.site.cut_off(evaluator) if self.site.network else ExitStack():  # as if it had lost power
            self.site.kill(evaluator)
            self.probe()
            took_s = time.monotonic() - began_s
        self.site.start(evaluator)
        return took_s

    def _post(self, lots, seconds, is_over):
        for lot in lots:
            for first in range(0, LOT, BATCH):
                batch = [
                    {"msg": "payment failed", "service": "billing", "lot": lot, "key": f"{lot}-{index}"}
                    | ({} if index % 10 else {"time": ids.text_of_ms(ids.now_ms() - BACK_MS)})
                    for index in range(first, first + BATCH)
                ]
                stored = self.site.call("POST", DATED, [*batch, {"msg": "no match", "key": f"{lot}-{first}-other"}])
                assert ids.time_ms(stored["results"][0]["id"]) <= ids.now_ms() - BACK_MS
                is_over.wait(seconds * BATCH / LOT / len(lots))

    def _counts(self):
        """The matches in distinct notifications, by lot."""
        counts = Counter()
        for document in {document["id"]: document for _, document in self.site.received("lots")}.values():
            counts[document["group"].get("lot")] += document["count"]
        return counts

    def _missing(self):
        return dict(Counter(dict.fromkeys(self.lots, LOT)) - self._counts())

    def _not_firing(self):
        last = {
            (name, document["group"].get("lot")): document["occasion"]
            for name in CONDITIONS
            for _, document in self.site.received(name)
        }
        return [(name, lot) for name in CONDITIONS for lot in self.lots if last.get((name, lot)) != "firing"]

    def _surplus(self):
        received = [document["id"] for _, document in self.site.received("lots")]
        return len(received) - len(set(received)), self._counts().total() - LOT * len(self.lots)

    def _is_idle(self):
        """True if all that the evaluator had to send has arrived, so that a later repeat is no fault's."""
        self.probe()
        rule = self.site.call("GET", "/v1/alerts/lots")
        states = {delivery["state"] for entry in rule["history"] for delivery in entry["deliveries"]}
        return rule["state"] != "unknown" and not rule["pending"] and "pending" not in states


def run(site, matches, outage_s):
    """Run the whole trial, and return the violations."""
    site.start(*NUMBERS)
    trial, share = Trial(site), max(matches // LOT // 10, 1)
    trial.probe()  # the first one waits for the rules to be read
    calm = sorted(trial.probe(pause_s=random.uniform(0, 2)) for _ in range(20))
    click.echo(f"from a POST to its notification: median {calm[10]:.2f} s, longest of 20 {calm[-1]:.2f} s")
    trial.phase("no fault", share)
    takeover_s = trial.takeover()
    click.echo(f"after the evaluating host died: {takeover_s:.1f} s")
    trial.phase("restart", share, [trial.restart])
    trial.phase("kills", share, [trial.kill_pair])
    trial.phase("split", 2 * share, [trial.split])
    faults = [trial.kill_pair, trial.split, trial.kill_pair, trial.kill_pair]
    trial.phase("outage with kills and a split", 4 * share, trial.outage(outage_s, faults))
    trial.phase("no fault again", share)
    if calm[-1] >= CALM_LIMIT_S or takeover_s >= TAKEOVER_LIMIT_S:
        trial.violations.append(f"slower than {CALM_LIMIT_S} s, or than {TAKEOVER_LIMIT_S} s after a death")
    return trial.violations


def main():
    """Run the trial; the exit code is 1 after a violation."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--matches", type=int, default=10_000)
    parser.add_argument("--outage-s", type=float, default=120)
    parser.add_argument("--loopback", action="store_true")
    parser.add_argument("--keep", type=Path, help="a new folder for the journals and logs")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        folder = (options.keep or Path(stack.enter_context(tempfile.TemporaryDirectory()))).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        site = Site(folder, None if options.loopback else stack.enter_context(Hosts(len(NUMBERS))))
        stack.callback(site.close)
        violations = run(site, options.matches, options.outage_s)
    click.echo("\n".join(violations) or "every match was counted in a notification, and every group is known to fire")
    return bool(violations)


if __name__ == "__main__":
    sys.exit(main())
