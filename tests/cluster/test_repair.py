"""Damage on real hosts, whose operator runs only the commands that errors name.

`REPAIR_SEEDS=$(seq 0 29)` runs more seeds. Each twelve of them cover all KINDS, with and without an archive.
"""

import json
import os
import random
import re
import shlex
import shutil
from pathlib import Path

import pytest

from common import ids
from tests.support.cluster.loopback_site import site  # noqa: F401 (a fixture)
from tests.support.commands import objects, threefold
from tests.support.disks import flip_bit
from tests.support.served import LONGEST_S, status_of, wait_until_in_sync
from tests.support.waiting import eventually

KINDS = ("segment", "database", "log", "bucket", "all of the bucket", "other")
SEEDS = [int(seed) for seed in os.environ.get("REPAIR_SEEDS", "2 9").split()]


class Operator:
    """Runs host 1, and knows the texts that it should have, by id."""

    def __init__(self, hosts):
        self.site = hosts
        self.data = Path(hosts.data(1)[1])
        self.backup = hosts.folder / "backup"
        self.expected = {}
        self.erased = set()
        self.reports = ""

    def run(self, *words, stdin=""):
        return threefold(*words, *self.site.data(1), stdin=stdin, THREEFOLD_CONFIG=str(self.site.config))

    def must(self, *words, stdin=""):
        ended = self.run(*words, stdin=stdin)
        assert 0 == ended.returncode, ended.stdout + ended.stderr
        return ended.stdout

    def start(self):
        """Start the host; returns the error that keeps it from serving, or ""."""
        self.host = host = self.site.serve(1, *self.site.data(1))

        def has_failed():
            return host.process.poll() is not None or host.events("a process ended")

        eventually(lambda: host.events("ready") or has_failed(), timeout_s=LONGEST_S)
        return host.log.read_text() if has_failed() else ""

    def store(self, count):
        first = len(self.expected) + len(self.erased)
        lines = [
            {"id": ids.first_id(1_700_000_000_000 + 60_000 * number), "msg": f"order {number}"}
            | {"fields": {"service": "cron" if number % 10 == 0 else "shop"}}
            for number in range(first, first + count)
        ]
        self.must("import", stdin="".join(json.dumps(line) + "\n" for line in lines))
        self.expected |= {line["id"]: line["msg"] for line in lines}

    def erase(self, message_id):
        self.must("erase", message_id, "--yes")
        del self.expected[message_id]
        self.erased.add(message_id)

    def complaint(self):
        """The first error of the commands that read everything, or ""."""
        commands = (self.run(*words) for words in (["cluster", "verify"], ["cluster", "compact"], ["export"]))
        return next((ended.stderr for ended in commands if ended.returncode), "")

    def follow(self, error):
        """Stop the host, and run the command that an error names."""
        named = re.search(r"`((?:threefold repair|rm) [^`]+)`", error)
        assert named, error
        self.host.stop()
        program, *words = shlex.split(named[1])
        if program == "rm":
            Path(*words).unlink()
            return
        ended = threefold(*words, stdin="y\n", THREEFOLD_CONFIG=str(self.site.config))
        assert 0 == ended.returncode, ended.stdout + ended.stderr
        self.reports += ended.stdout

    def exported(self):
        return {line["id"]: line["msg"] for line in objects(self.must("export"))}


@pytest.fixture
def operator(site):  # noqa: F811
    site.config.write_text(site.config.read_text() + "segment_records = 1000\n")
    return Operator(site)


def test_one_flipped_bit_costs_an_export_one_file_and_the_last_backup_mends_it(operator):
    assert not operator.start()
    operator.store(3_000)
    operator.must("backup", operator.backup)
    operator.must("cluster", "compact")
    operator.store(50)
    assert "stop it" in operator.run("repair").stderr
    operator.host.stop()
    victim = min(operator.data.rglob("*.parquet"), key=lambda file: file.stat().st_size)
    flip_bit(victim, 100)
    assert 1 == operator.run("repair", "--dry-run").returncode
    assert "--yes`" in operator.run("repair").stderr
    assert not operator.start()

    export = operator.run("export")

    assert 1 == export.returncode
    skipped = int(re.search(r"not exported: up to ([\d,]+)", export.stderr)[1].replace(",", ""))
    assert 3_050 - skipped == len(objects(export.stdout))
    eventually(lambda: f"`threefold repair --data {operator.data}`" in str(status_of(operator.site.address(1))))
    operator.follow(export.stderr)
    assert "no message is lost" in operator.reports
    assert list((operator.data / "set-aside").rglob(victim.name))
    assert not operator.start()
    assert operator.expected == operator.exported()


def test_a_host_without_segments_does_not_start_empty_when_its_database_is_gone(operator):
    assert not operator.start()
    operator.store(5)
    operator.must("backup", operator.backup)
    operator.host.stop()
    next(operator.data.glob("*.sqlite")).unlink()

    operator.follow(operator.start())

    assert not operator.start()
    assert operator.expected == operator.exported()
    operator.must("backup", operator.backup)


def damage(operator, bucket, kind, chance):
    """Stop the host, and damage one file of a kind. Without an archive, segments stand in for the bucket."""
    if kind == "log":
        for _ in range(20):  # so that the damage is not in the last write
            operator.store(1)
        operator.host.kill()
        flip_bit(next(operator.data.glob("*-wal")), chance.randrange(8_000))
        return
    operator.host.stop()
    if kind == "all of the bucket" and bucket.exists():
        shutil.rmtree(bucket)
        bucket.mkdir()
        return
    files = {
        "database": list(operator.data.glob("*.sqlite")),
        "bucket": list(bucket.glob("*/*")),
        "other": [file for file in operator.data.iterdir() if file.is_file() and file.suffix != ".sqlite"],
    }
    victim = chance.choice(sorted(files.get(kind) or operator.data.rglob("*.parquet")) or sorted(bucket.glob("h*/*")))
    used = [offset for offset, byte in enumerate(victim.read_bytes()[:2_000_000]) if byte]
    how = chance.choice(["flip", "flip", "truncate", "delete"]) if used else "delete"
    print(how, victim)  # noqa: T201 (for a failure)
    if how == "flip":
        flip_bit(victim, chance.choice(used), chance.randrange(8))
    elif how == "truncate":
        os.truncate(victim, chance.choice(used))
    else:
        victim.unlink()


@pytest.mark.parametrize("seed", SEEDS)
def test_a_host_serves_again_and_lacks_only_what_was_reported(operator, tmp_path, seed):
    chance = random.Random(seed)
    bucket = tmp_path / "bucket"
    if seed % 2:
        archive = f'[archive]\nurl = "file://{bucket}"\nlocal_gb = {chance.choice([0.000001, 1])}\n'
        operator.site.config.write_text(operator.site.config.read_text() + archive)
    assert not operator.start()
    steps = ["backup", "erase", "erase", "merge", "merge"]
    chance.shuffle(steps)
    for step in steps:
        operator.store(chance.choice([30, 300, 1_100]))
        if step == "erase":
            operator.erase(chance.choice(sorted(operator.expected)))
        else:
            operator.must(*(["backup", operator.backup] if step == "backup" else ["cluster", "compact"]))
            saved = set(operator.expected)
    operator.store(20)
    damage(operator, bucket, KINDS[seed // 2 % len(KINDS)], chance)

    if error := operator.start() or operator.complaint():
        operator.follow(error)
        assert not operator.start()
        assert not operator.complaint()

    print(operator.reports)  # noqa: T201
    operator.store(1)
    present = operator.exported()
    missing = operator.expected.keys() - present.keys()
    assert all(operator.expected.get(key) == text for key, text in present.items() if key not in operator.erased)
    assert operator.erased.isdisjoint(present) or "erased messages may return" in operator.reports
    if "an unknown number" in operator.reports:
        assert missing.isdisjoint(saved)
    else:
        losses = re.findall(r"lost: (up to )?([\d,]+) \w+ of the topic default, from (\S+) to (\S+)", operator.reports)
        reported = sum(int(count.replace(",", "")) for _, count, _, _ in losses)
        slack = len(operator.erased) if "lost: up to" in operator.reports else 0
        assert reported - slack <= len(missing) <= reported
        assert all(any(first <= ids.time_text(key) <= last for *_, first, last in losses) for key in missing)
    operator.must("backup", operator.backup if not operator.reports else tmp_path / "next")


def test_in_a_cluster_a_damaged_journal_keeps_what_its_host_accepted_alone(operator):
    hosts = operator.site
    addresses = [hosts.address(number) for number in (1, 2, 3)]

    def start_others():
        return [hosts.serve(number, *hosts.data(number), "--peers", addresses[0]) for number in (2, 3)]

    assert not operator.start()
    others = start_others()
    wait_until_in_sync(*addresses)
    operator.store(50)
    for other in others:
        other.stop()
    operator.store(5)
    operator.host.stop()
    (journal,) = operator.data.glob("*.sqlite")
    flip_bit(journal, 0)
    assert "--without-peers" in operator.run("repair", "--yes").stderr
    for other in start_others():
        other.wait_for("ready")

    assert "only this node" in operator.must("repair", "--yes")

    assert not operator.start()
    wait_until_in_sync(*addresses)
    assert operator.expected == operator.exported()
    operator.must("cluster", "verify")
