"""Tells in which fields a query matches, for the preview of an erasure.

The word `4711` finds `order=4711`, but also `bytes=4711`. A sample of five messages would rarely show that.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from functools import partial

from common.protocol.log_message import Message
from common.protocol.search import Search
from common.query.conditions.condition_tree import ERROR_DIMENSIONS, Builtin, Subject
from common.query.conditions.message_matching import DecodedMessage
from common.query.pipelines.single_message_stages import matched_subjects
from common.query.protocol.search import search_cost, staged_of
from common.query.records import service_and_host
from facade.greenlet_scheduler import Scheduler
from facade.ingest.cooperative_yielding import Turns, checkpoint
from facade.query.erasure.schema import FieldMatches
from facade.regex_thread import offloaded

MOST_EXAMINED = 100_000  # At most this many messages are examined. Decoding that many takes the facade some seconds.
MOST_FIELDS = 1_000  # the examination also ends when it has found this many

_NAMES: dict[Subject, str] = {
    Builtin.TEXT: "msg",
    Builtin.LEVEL: "level",
    Builtin.TOPIC: "@topic",
    **ERROR_DIMENSIONS,
    **{subject: name for name, subject in service_and_host.FROM_FIELDS.items()},
}


def count(
    scheduler: Scheduler, search: Search, matches: Iterable[Message], in_entries: Sequence[Collection[Subject]]
) -> tuple[list[FieldMatches], int]:
    """Count in which fields the search matches the given messages, examining at most MOST_EXAMINED of them.

    `in_entries` says where it matches each long entry, which is known already. Returns the counts, with the most
    frequent field first, and the number of messages and entries examined.
    """
    staged = staged_of(search)
    cost = search_cost(search)
    by_field = Counter(_name_in_query(subject) for subjects in in_entries for subject in subjects)
    examined = len(in_entries)

    # Within this block, `checkpoint` lets other requests run. A costly match is computed in a thread.
    with Turns(scheduler, is_contended=lambda: False):
        for match in matches:
            message = DecodedMessage(match.msg, match.fields, match.topic, match.id)
            subjects = offloaded(scheduler, cost * message.characters, partial(matched_subjects, message, staged))
            by_field.update(map(_name_in_query, subjects))
            examined += 1
            if examined >= MOST_EXAMINED or len(by_field) >= MOST_FIELDS:
                break
            checkpoint()

    ranked = sorted(by_field, key=lambda name: (-by_field[name], name))
    return [FieldMatches(name, by_field[name]) for name in ranked], examined


def _name_in_query(subject: Subject) -> str:
    """The name as a query spells it. Stored fields called `msg` or `level` are quoted, unlike the built-in ones."""
    if isinstance(subject, Builtin):
        return _NAMES[subject]
    return f'"{subject}"' if subject in ("msg", "level") else subject
