"""Runs the collector on an imitated journal."""

import threading
from contextlib import ExitStack, closing, suppress
from types import SimpleNamespace

import pytest

from scripts.client import UnavailableError
from scripts.collector import delivery, journal_source
from scripts.collector.problem_reports import Reports
from scripts.collector.state import State
from tests.unit.scripts.collector.journals import ListedJournal


def collect(machine, entries, requests=100, oldest=0, **options):
    """Run a collector, and kill it after some requests. True if it has stored everything."""

    def thread(target, args, **_):
        return SimpleNamespace(start=lambda: target(*args), is_alive=lambda: False)

    with closing(State(machine.logs / "state")) as state, pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setattr(
            journal_source, "Journalctl", lambda *_: ListedJournal(machine.logs / "system.journal", entries, oldest)
        )
        patch.setattr(journal_source, "threading", SimpleNamespace(Thread=thread, Event=threading.Event))
        wanted, reports = {str(machine.logs): journal_source.JournalOptions(**options)}, Reports(state)
        journals = stack.enter_context(journal_source.open_journals(wanted, state, reports, follows=False))
        sender = delivery.Delivery({"journal": journals, "reports": reports}, state, reports, "")
        with suppress(UnavailableError):
            for _ in range(requests):
                sender.step(machine.post)  # as in the collector's loop, a step may come before the next poll
                sender.poll()
        return sender.is_drained()
