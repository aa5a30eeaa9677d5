"""`python -m tests.simulation.alerts.mutants [WORD]`: plants one fault at a time, which the seeded test must catch.

A mutant is a wrong function of the product. It gets the right one, and then the arguments of the call.
"""

import sys
from unittest.mock import patch

import click
from msgspec.structs import replace

from common.alerts import minimum_duration
from common.alerts.notifications import LabelSet
from nodes.alerts.conditions import absence, base, sender_liveness
from nodes.alerts.conditions.table_query_condition import Windows
from nodes.alerts.conditions.wait_for_late_matches import Lateness
from nodes.alerts.delivery_ledger import Ledger
from nodes.alerts.delivery_queue import DeliveryQueue
from nodes.alerts.delivery_sender import DeliverySender
from nodes.alerts.error_tracking.new_message_kinds import NewKinds
from nodes.alerts.error_tracking.seen_message_kinds import KindMemory
from nodes.alerts.pager_messages import Dispatch
from tests.simulation.alerts.run import run

SEEDS = range(10)  # they pass without a mutant
MUTANTS = {}


def mutant(fault, owner, name):
    """Register a wrong version of a method of a class, or of a function of a module."""

    def register(wrong):
        right = getattr(owner, name)
        MUTANTS[fault] = patch.object(owner, name, lambda *arguments, **named: wrong(right, *arguments, **named))
        return wrong

    return register


@mutant("an end waits for only half of a shipper's lateness", Lateness, "wait_ms")
def _impatient(wait_ms, *arguments):
    return wait_ms(*arguments) // 2


@mutant("a window ignores the delay of its rule", Windows, "advance")
def _without_delay(advance, windows, *arguments, **named):
    windows.amend(windows.entry, replace(windows.rule, delay_ms=0))
    advance(windows, *arguments, **named)


@mutant("ignored kinds are reported", NewKinds, "_ignored")
async def _nothing_ignored(_ignored, _condition, _tables):
    return {}


@mutant("`for` is over one window too soon", minimum_duration, "has_lasted")
def _too_soon(has_lasted, episode, rule):
    return has_lasted((episode[0] - rule.step_ms, episode[1]), rule)


@mutant("any two old matches are a sign of life", sender_liveness, "keeps_pace")
def _at_any_pace(_keeps_pace, earlier, later):
    return later.dated_ms > earlier.dated_ms


@mutant("a sender with a wrong clock is taken for an import", sender_liveness, "keeps_pace")
def _at_no_pace(_keeps_pace, *_sightings):
    return False


@mutant("an absence gives shippers no time to retry after an outage", absence, "retry_time_ms")
def _without_retry(_retry_time_ms, _outage_ms):
    return 0


@mutant("stored groups keep the spelling of the earlier release", base, "respell")
async def _unchanged(_respell, *_arguments):
    pass


@mutant("a rule for new kinds does not learn the past", KindMemory, "learn")
def _without_a_past(_learn, *_arguments):
    pass


@mutant("an edit changes the labels of an open alert", Ledger, "pin_labels")
def _with_new_labels(_pin_labels, _ledger, delivery, rule):
    delivery.label_sets = (LabelSet(rule.severity, rule.labels),)


@mutant("an erasure changes the key of an open alert", DeliverySender, "_content")
def _without_its_key(content, *arguments):
    return content(*arguments)._replace(alert_key="")


@mutant("a mute holds back the end of an open alert", DeliveryQueue, "_is_withheld")
def _muting_ends(is_withheld, queue, waiting):
    return is_withheld(queue, waiting) or queue._sender.is_muted(waiting.delivery)


@mutant("a pager gets each waiting state instead of the present one", DeliveryQueue, "_for_pager")
def _one_by_one(for_pager, queue, waiting, reopened):
    return for_pager(queue, waiting, reopened) if waiting.delivery.had_values else Dispatch.of(waiting)


@click.command()
@click.argument("word", default="")
def main(word):
    """Run the seeds with each mutant that has WORD in its name. Exit with 1 if one is not caught."""
    chosen = {fault: planted for fault, planted in MUTANTS.items() if word in fault}
    caught = 0
    for fault, planted in chosen.items():
        with planted:
            first = next((f"seed {seed}: {violation}" for seed in SEEDS for violation in run(seed)), None)
        caught += bool(first)
        click.echo(f"{fault}\n    {first or 'NOT CAUGHT'}")
    click.echo(f"{caught} of {len(chosen)} planted faults were caught")
    sys.exit(caught < len(chosen))


if __name__ == "__main__":
    main()
