"""Matches alert rules against a few new records in plain Python, which is faster than Arrow for tiny batches.

At a few lines a second, each round of the rules reads two or three records. Arrow needs some hundred calls for a batch
of any length, and compiles its regular expressions again in each.
"""

import time
from collections.abc import Mapping
from functools import lru_cache

from common import ids
from common.alerts.evaluator_protocol import Watch
from common.errors import InvalidMessageError
from common.protocol.log_message import check_fields
from common.protocol.search import Search
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.message_matching import DecodedMessage
from common.query.grouping.group_by_dimensions import RECORD_KEY, characters_of, key_of
from common.query.protocol.search import condition_of, search_cost, stages_of
from common.query.records import service_and_host
from nodes.query.alert_searches import matching
from nodes.query.alert_searches.match_counts import MatchTallies
from nodes.query.evaluation import filters, group_by_dimensions
from nodes.query.shortcut_hooks import shortcut_for
from nodes.storage.arrow_batch_exports import Batch, JsonBatch

FEW_RECORDS = 50
FEW_CHARACTERS = 50_000  # With the limit on the cost of a search, this bounds the work for one watch.
LONGEST_S = 0.05  # After this much processor time, the other watches are left to the plain engine and its budgets.

_BUILTINS = (Builtin.TEXT, Builtin.ANY_TEXT, Builtin.LEVEL, Builtin.TOPIC, *service_and_host.FROM_FIELDS.values())


@shortcut_for(matching.tally_directly)
def _one_by_one(batch: Batch, topic: str, watches: Mapping[MatchTallies, Watch]) -> set[MatchTallies] | None:
    """Run the simple searches of alert rules on a small batch in Python, message by message.

    `watches` maps each rule's tallies (its counts of matches) to its search. The matches are added to those tallies.
    Return the set of tallies that are finished, or None if there are none. The plain engine handles the other rules.
    """
    messages = _decoded(batch, topic)
    if not messages:
        return None
    finished = set()
    ends_s = time.thread_time() + LONGEST_S
    for tallies, watch in watches.items():
        if time.thread_time() > ends_s:
            break

        # A condition is simple if it is cheap, and tests no computed value such as a pattern.
        condition = _simple_condition(watch.search)
        if condition is None:
            continue
        matches = [message for message in messages if message.satisfies(condition)]
        subjects = (service_and_host.DERIVED.get(name, name) for name in watch.by if name != RECORD_KEY)
        if matches and (stages_of(watch.search) or not all(map(_is_simple, subjects))):
            # Without a match, any rule is finished here. Matches that need stages, or groups that Python does not
            # compute here, are left to the plain engine.
            continue
        for message in matches:
            key = key_of(_group_value(message, name) for name in watch.by)
            tallies.add_match(watch, key, ids.time_ms(message.id), message.id)
        finished.add(tallies)
    return finished or None


def _decoded(batch: Batch, topic: str) -> list[DecodedMessage]:
    """Decode the messages of a small batch that is not in a file yet.

    Return [] for any other batch, and if Python could evaluate one of its messages differently from Arrow.
    """
    if not isinstance(batch, JsonBatch) or len(batch) > FEW_RECORDS:
        return []
    stored = batch.messages(range(len(batch)))
    messages = [DecodedMessage(message.msg, message.fields, topic, message.id) for message in stored]
    if sum(message.characters for message in messages) > FEW_CHARACTERS:
        return []
    try:
        for message in stored:
            if message.fields:
                # This raises if the stored JSON is not in its canonical form. Python would then see a number such as
                # 1.50 as 1.5, while Arrow sees the stored text.
                check_fields(message.fields)
    except InvalidMessageError:
        return []
    # Python normalises the Unicode of field names, which can turn a rare character such as the Kelvin sign into an
    # ASCII letter, and so into another field's name. Leave all names beyond ASCII to Arrow.
    return messages if all("".join(message.fields).isascii() for message in messages) else []


@lru_cache(maxsize=1_024)
def _simple_condition(search: Search) -> condition_tree.Condition | None:
    """The condition before the stages of a search; None if it is costly, or tests a computed value."""
    condition = condition_of(search)
    is_simple = search_cost(search) <= filters.PYTHON_COST and all(map(_is_simple, condition_tree.subjects(condition)))
    return condition if is_simple else None


def _is_simple(subject: condition_tree.Subject) -> bool:
    return group_by_dimensions.is_stored_name(subject) if isinstance(subject, str) else subject in _BUILTINS


def _group_value(message: DecodedMessage, dimension: str) -> str | None:
    if dimension == RECORD_KEY:
        return message.kind_key[: characters_of(dimension)]
    values = message.values_of(service_and_host.DERIVED.get(dimension, dimension)).values()
    return next((value[: characters_of(dimension)] for value in values), None)
