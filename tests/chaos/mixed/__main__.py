"""`python -m tests.chaos.mixed`: runs every kind of client and fault at once, and judges each answer."""

import json
import math
import random
import sys
import tempfile
import threading
import time
import traceback
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import click

from common.alerts.rules import TOPIC
from common.runtime import process_setup
from scripts.launcher import background_processes
from tests.chaos import convergence
from tests.chaos.checker import Ledger, Query
from tests.chaos.mixed.alerts import RULES, Notifications
from tests.chaos.mixed.clients import ALL_PAGES, KEPT_MAP, KEPT_MARK, KEPT_SEARCH, TRIES, Client
from tests.chaos.mixed.faults import Faults
from tests.chaos.mixed.stage import AUDIT, DEBUG, LATENCY_S, LIMITS, NODES, REQUEST_S, staged
from tests.support.clusters import quiet
from tests.support.http_client import client
from tests.support.nodes.runs import divided_sets
from tests.support.versions import checkout_of

# The step of each activity, and the mean pause after it in seconds; None runs it once.
ACTIVITIES = {
    "posts": (Client.post, 0.08),
    "late-clock": (Client.ship_late, 0.5),
    "pushes": (Client.push, 2.0),
    "events": (Client.send_event, 1.0),
    "unset-clock": (Client.ship_unset, 3.0),
    "backfills": (Client.backfill, 20.0),
    "keyed-backfill": (Client.backfill_keyed, None),
    "retries": (Client.retry_key, 0.7),
    "imports": (Client.import_lines, 12.0),
    "erasures": (Client.erase, 0.8),
    "compact": (Client.compact, 90.0),
    "backups": (Client.back_up, 15.0),
    "history": (Client.browse, 0.3),
    "newest": (Client.read_newest, 0.5),
    "counts": (Client.count, 0.7),
    "tables": (Client.tabulate, 1.5),
    "logql": (Client.read_pushed, 2.0),
    "look-ups": (Client.look_up, 0.2),
    "consumer": (Client.consume, 0.1),
    "flood": (Client.flood, 2.0),
    "bulk-erasures": (Client.erase_by_query, 2.0),
    "long-entries": (Client.ship_long, 3.0),
    "bursts": (Client.fill_and_empty, 2.0),
    "alerts": (Client.refuse_notifications, 6.0),
    "searches": (Client.churn_searches, 0.7),
    "marks": (Client.churn_marks, 0.7),
    "notes": (Client.churn_notes, 2.0),
    "source-maps": (Client.churn_maps, 2.0),
    "spans": (Client.send_spans, 5.0),
    # These two pause for so long that retention overtakes them.
    "audit-consumer": (partial(Client.catch_up, topics=(AUDIT,)), 6.0),
    "debug-consumer": (partial(Client.catch_up, topics=(DEBUG,)), 6.0),
}
NEED_TOPICS = {
    "alerts",
    "searches",
    "marks",
    "notes",
    "flood",
    "bursts",
    "bulk-erasures",
    "audit-consumer",
    "debug-consumer",
}
NEEDED_FOLDERS = {  # An activity is left out for a checkout without its folder.
    "events": "facade/sentry",
    "source-maps": "facade/sentry/source_maps",
    "notes": "facade/error_tracking/notes",
    "marks": "facade/error_tracking/notes",  # Limited marks came in the same release.
}
# These activities run rarely, so faults may fail every attempt. The load then continues until each has succeeded once.
RARE_SUCCESSES = {
    "bulk-erasures": "bulk erasures",
    "long-entries": "long entries",
    "source-maps": "source maps",
    "notes": "notes",
    "marks": "marks",
}
CONSUMERS = ("consumer", "audit-consumer", "debug-consumer")
FAULTS = {
    "outage": Faults.outage,
    "kill-uploader": Faults.kill_uploader,
    "damage-database": Faults.damage_database,
    "kill2": Faults.kill2,
    "damage-segment": Faults.damage_segment,
    "typo": Faults.mistype,
    "kill-expiring": Faults.kill_expiring,
    "kill": Faults.kill,
    "kill-in-outage": Faults.kill_in_outage,
    "rewind-database": Faults.rewind_database,
}
OPTIONAL = ("topics", *ACTIVITIES, *FAULTS)
MIN_FAULTS = 3  # A run has these even on a slow machine.
CALM_S = (1.0, 5.0)  # between two faults
FINAL_S = 90.0  # for each of the final checks to succeed


def run(stage, ledger, seed, seconds, slowness, without, say):
    """Load a history, run the clients and the faults for some seconds, and check the final state.

    Raises:
        FatalError: the cluster did not heal. See `convergence.FAILURES` for other errors that end a run.
    """
    chance = random.Random(seed)
    with client(stage.address, REQUEST_S) as http:
        operator = Client(stage, ledger, http, chance)
        convergence.converge(stage.cluster)
        if not (operator.load_history() and operator.compact()):
            return
        rules, notifications = {} if "alerts" in without else RULES, Notifications(ledger, stage.receiver)
        searches = [] if "searches" in without else [KEPT_SEARCH]
        marks = [] if "marks" in without else [KEPT_MARK]
        notes = [] if "notes" in without else [KEPT_MARK]
        maps = [] if "source-maps" in without else [KEPT_MAP]
        has_rules = all(operator.put_rule(name, rule) for name, rule in rules.items())
        has_objects = all(map(operator.save_search, searches)) and all(map(operator.mark, marks))
        has_objects = has_objects and all(map(operator.write_note, notes)) and all(map(operator.upload_map, maps))
        if not (has_rules and has_objects):
            return
        first_entry = rules and _oldest_alert_entry(stage)
        stage.bucket.latency_s = LATENCY_S
        say("the history is in the bucket")
        with _running(stage, ledger, seed, slowness, [name for name in ACTIVITIES if name not in without]) as clients:
            ends_s, names = time.monotonic() + seconds, [name for name in FAULTS if name not in without]
            faults = Faults(stage, ledger, chance, ends_s)
            for done, name in enumerate(_rounds(names, chance)):
                time.sleep(chance.uniform(*CALM_S))
                if not faults.await_archiver() or (done >= MIN_FAULTS and time.monotonic() > ends_s):
                    break
                if name:
                    say(name)
                    FAULTS[name](faults)
                    ledger.note(name)
            stage.bucket.latency_s = 0.0  # This only saves time, also for a compaction that is under way.
            awaited = [tallied for name, tallied in RARE_SUCCESSES.items() if name not in without]
            background_processes.wait_until(lambda: all(map(ledger.tally.get, awaited)), FINAL_S)
        say("final checks")
        if rules:
            _await_compaction(stage, ledger, operator, first_entry)
            _await_notifications(notifications)
        for name in filter(clients.get, CONSUMERS):
            _finally(ledger, f"the {name} does not catch up", partial(ACTIVITIES[name][0], clients[name], delivery_s=0))
        if not any(operator.compact() for _ in range(TRIES)):
            ledger.violate("unavailable", "the log cannot be compacted")
        _compare_replicas(ledger, faults)
        for label, commands in _restores(stage, ledger, seed):
            say(label)
            _restore(stage, ledger, operator, rules, searches, marks, notes, maps, label, commands)
        notifications.judge_lines()


def _rounds(names, chance):
    """All names in their order, and then shuffled again and again; None for ever if there are none."""
    while True:
        yield from names or [None]
        names = chance.sample(names, len(names))


@contextmanager
def _running(stage, ledger, seed, slowness, names):
    """Run some activities during the block, each in a thread; yields their clients by name."""
    stop, clients = threading.Event(), {}

    def repeat(name):
        (step, pause_s), chance = ACTIVITIES[name], random.Random(f"{seed} {name}")
        with client(stage.address, REQUEST_S) as http:
            clients[name] = Client(stage, ledger, http, chance)
            wait_s = chance.uniform(0, pause_s or 0)  # The first step comes early, so that a short run has it.
            while not stop.wait(wait_s):
                try:
                    step(clients[name])
                except Exception:  # such as a malformed answer; a thread that ended silently would pass the run
                    ledger.violate("error", f"{name}: {traceback.format_exc()}")
                if pause_s is None:
                    return
                wait_s = slowness * chance.uniform(0, 2 * pause_s)

    threads = [threading.Thread(target=repeat, args=[name]) for name in names]
    for thread in threads:
        thread.start()
    try:
        yield clients
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def _finally(ledger, complaint, succeeds):
    if not background_processes.wait_until(succeeds, FINAL_S):
        ledger.violate("unavailable", complaint)


def _oldest_alert_entry(stage):
    page = convergence.page_of(stage.cluster.transport, stage.node(NODES[0]).address, "", (TOPIC,))
    return min((entry.id for entry in page.entries), default="")


def _await_compaction(stage, ledger, writer, first_entry):
    """Check that the topic of alerts has lost its first entry. After a short or slow run, that takes more matches."""

    def is_compacted():
        if _oldest_alert_entry(stage) > first_entry:
            ledger.note("compacted alerts")
            return True
        writer.post()
        return False

    _finally(ledger, f"{TOPIC} is not compacted", is_compacted)


def _await_notifications(notifications):
    """Judge the counts when they are complete, or when nothing new has arrived for FINAL_S."""
    arrived, ends_s = 0, time.monotonic() + FINAL_S
    while (notifications.uncounted() or notifications.unfired()) and time.monotonic() < ends_s:
        time.sleep(convergence.LOOK_S)
        if (count := len(notifications.delivered())) > arrived:
            arrived, ends_s = count, time.monotonic() + FINAL_S
    notifications.judge_counts()
    notifications.judge_conditions()


def _compare_replicas(ledger, faults):
    """Check that all nodes have the same messages. Retention may still be at work, so a difference must last."""
    replicas = []

    def agree():
        replicas[:] = [faults.read_replica(number) for number in NODES]
        return all(replica == replicas[0] for replica in replicas)

    if not background_processes.wait_until(agree, FINAL_S / 3):
        disputed = set.union(*replicas) - set.intersection(*replicas)
        sizes = [len(replica) for replica in replicas]
        ledger.violate("diverged", f"the nodes have {sizes} messages; not all have {sorted(disputed)[:3]}")
    kept = set.union(*replicas)
    stored = (entry for entry in ledger.entries if entry.stored_s < math.inf and entry.erasing_s == math.inf)
    for entry in (entry for entry in stored if entry.id not in kept):
        ledger.note(f"expired in {entry.topic}")


def _restores(stage, ledger, seed):
    """The label and the commands of each restore. The log was compacted into the bucket, so none may lose anything."""
    wipe = ("cluster", "wipe", "--yes")
    yield "restore", [wipe, ("restore", stage.bucket.url)]
    if ledger.tally["backup"]:
        verifications = [("backup", "--verify", folder) for folder in (stage.backup, stage.full_backup)]
        replace = ("restore", stage.backup if seed % 2 else stage.full_backup, "--replace")
        yield "restore of a backup", [*verifications, (*wipe, "2", "3"), replace]


def _restore(stage, ledger, reader, rules, searches, marks, notes, maps, label, commands):
    """Stop the cluster, run the commands of a restore, start it, and judge its log."""
    with stage.failover.active():
        stage.cluster.end()
        for words in commands:
            if (ended := stage.command(*words)).returncode:
                ledger.violate("error", f"{' '.join(words)}: {ended.stderr.strip()[-1_000:]}")
                return
        stage.cluster.up(quiet)
        _finally(ledger, "the restored log cannot be read", lambda: reader.read_pages(Query(), ALL_PAGES))
        if rules:
            _finally(ledger, "the restored log lacks alert rules", partial(reader.has_rules, rules))
        for name in searches:
            _finally(ledger, "the restored log lacks a saved search", partial(reader.has_search, name))
        if marks:
            _finally(ledger, "the restored marks cannot be read", partial(reader.has_marks, marks))
        if notes:
            _finally(ledger, "the restored notes cannot be read", partial(reader.has_notes, notes))
        if maps:
            _finally(ledger, "the restored source maps cannot be listed", partial(reader.has_maps, maps))
    ledger.note(label)


@click.command()
@click.option("--seconds", default=180.0, show_default=True, help="Duration of the load; at least three whole faults.")
@click.option("--slowness", default=1.0, show_default=True, help="Factor for the pauses of the clients.")
@click.option("--seed", default=1, show_default=True, help="Seed of the random choices.")
@click.option("--checkout", help="Folder or commit whose code the cluster runs; by default this checkout.")
@click.option("--without", default="", help=f"What to leave out, with commas: {', '.join(OPTIONAL)}.")
@click.option("--min-in-sync", default=1, show_default=True, help="The setting [storage] min_in_sync.")
@click.option("--keep", type=click.Path(path_type=Path), help="New folder in which journals and logs stay.")
@click.option("--report", type=click.Path(path_type=Path), help="JSON file for the result.")
def main(seconds, slowness, seed, checkout, without, min_in_sync, keep, report):
    """Run every kind of client and fault at once on a real cluster; exit with 1 if a promise was broken."""
    without = set(filter(None, without.split(",")))
    if unknown := without - set(OPTIONAL):
        raise click.BadParameter(f"unknown activity or fault {min(unknown)!r}", param_hint="--without")
    if not (has_topics := "topics" not in without):
        without |= NEED_TOPICS
    if keep and keep.exists():
        raise click.BadParameter(f"{keep} exists already", param_hint="--keep")
    process_setup.exit_on_signal("mixed")
    began_s = time.monotonic()

    def say(text):
        click.echo(f"{time.monotonic() - began_s:7.1f} s  {text}")

    ledger = Ledger(LIMITS, announce=lambda kind, text: say(f"BROKEN {kind}: {text}"))
    with tempfile.TemporaryDirectory(prefix="threefold-mixed-") as temporary:
        (folder := (keep or Path(temporary)).resolve()).mkdir(parents=True, exist_ok=True)
        code = Path(checkout or background_processes.ROOT)
        code = code.resolve() if code.is_dir() else checkout_of(checkout, folder)
        without |= {name for name, needed in NEEDED_FOLDERS.items() if not (code / needed).is_dir()}
        with staged(folder, code, min_in_sync, has_topics=has_topics) as stage:
            try:
                run(stage, ledger, seed, seconds, slowness, without, say)
            except convergence.FAILURES as error:
                ledger.violate("unhealed", str(error))
            ledger.note("sets of runs", len(divided_sets(stage.objects)))
            for crash in stage.crashes():
                ledger.violate("crash", crash)
    if report:
        result = {"seed": seed, "tally": ledger.tally, "violations": ledger.violations, "examples": ledger.examples}
        report.write_text(json.dumps(result, indent=1))
    say(f"seed {seed}: {_listed(ledger.tally)}")
    sys.exit(f"mixed: broken promises: {_listed(ledger.violations)}" if ledger.violations else 0)


def _listed(counts):
    return ", ".join(f"{name} {count:,}" for name, count in sorted(counts.items()))


if __name__ == "__main__":
    process_setup.entry("mixed", main)()
