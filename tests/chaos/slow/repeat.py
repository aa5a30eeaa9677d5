"""Throttled hosts work through a collector's backlog. One host is killed, so that a request is sent again.

The survivors must keep storing, fence each other at most once, and end up with each line exactly once. With
`kill_two`, a second host is killed halfway.
"""

import time

from scripts.launcher.background_processes import ROOT
from tests.chaos.slow.clients import get, read_log
from tests.chaos.slow.hosts import ALL_CORES
from tests.support.waiting import eventually

CORES = 0.05
FIRST_LINES = 3_000  # stored at full speed, so that the hosts have loaded their code
LINES_BEFORE_KILL = 10_000
LINES = 100_000
LONGEST_STALL_S = 30.0  # A collector's request has thousands of lines, and takes some seconds on such hosts.
POLL_S = 2.0  # Counting takes processor time from the hosts.


def run(site, options, result):
    site.start(with_quotas=True)
    file = site.folder / "access.log"
    append_lines(file, range(FIRST_LINES))
    urls = [argument for host in site.hosts for argument in ("--url", host.url)]
    site.threefold("collector", ("collect", *urls, "--state", str(site.folder / "positions"), str(file)), ROOT)
    eventually(lambda: count(site) == FIRST_LINES)

    fences_at_start = site.fences()
    site.set_cores(options.cores or CORES)
    append_lines(file, range(FIRST_LINES, LINES))
    progress = Progress(site)
    progress.watch(options.seconds, until=LINES_BEFORE_KILL)
    stored_at_kill = progress.stored
    site.kill(site.hosts[2])
    progress.watch(options.seconds / 2)
    if options.kill_two:
        site.kill_all_but_one()
    progress.watch(options.seconds / 2)
    result.note("lines_before_kill", stored_at_kill)
    result.note("lines_after_kill", progress.stored - stored_at_kill)
    result.at_most("longest_stall_s", progress.longest_stall_s, LONGEST_STALL_S)
    result.at_most("fences", site.fences() - fences_at_start, 1)
    result.note("failed_reads", progress.failed_reads)

    site.set_cores(ALL_CORES)
    progress.watch(120)
    stored = [text for text, _ in read_log(site.running[0])]
    result.at_most("lost", len(set(map(line, range(LINES))) - set(stored)), 0)
    result.at_most("doubled", len(stored) - len(set(stored)), 0)


class Progress:
    """Follows the number of stored lines. A count that fails shows no progress."""

    def __init__(self, site):
        self.stored = FIRST_LINES
        self.longest_stall_s = 0.0
        self.failed_reads = 0
        self._site = site
        self._grown_s = time.monotonic()

    def watch(self, seconds, until=LINES):
        ends_s = time.monotonic() + seconds
        while self.stored < until and time.monotonic() < ends_s:
            time.sleep(POLL_S)
            stored = count(self._site)
            self.longest_stall_s = max(self.longest_stall_s, time.monotonic() - self._grown_s)
            if stored is None:
                self.failed_reads += 1
            elif stored > self.stored:
                self.stored = stored
                self._grown_s = time.monotonic()


def count(site):
    """The number of stored messages; None if the request fails."""
    total, query = 0, {"step": "all"}
    while page := get(site.running[0], "/v1/counts", **query):
        total += sum(step["messages"] for step in page["counts"])
        if not page.get("next"):
            return total
        query["after"] = page["next"]
    return None


def line(number):
    request = f'"GET /orders/{number} HTTP/1.1" 200 {number % 1_000}'
    return f'10.0.{number % 64}.{number % 251} - - [01/Jan/2026:12:00:00 +0000] {request} "-" "curl/8.5.0"'


def append_lines(file, numbers):
    with file.open("a") as output:
        output.writelines(f"{line(number)}\n" for number in numbers)
