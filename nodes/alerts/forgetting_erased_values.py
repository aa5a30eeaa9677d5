"""Finds the values in the state of alerts that must be dropped, because the messages they came from were erased.

Each stored group, such as `host=web-1`, and each computed text has *sources*: the ids of messages that contain it.
"""

from collections.abc import Iterable
from typing import NamedTuple

from common.alerts.rules import Group
from common.client.log_client import LogClient
from common.protocol.requests_and_replies import PAGE_MESSAGES, FindErased, FoundErased

RuleGroup = tuple[str, Group]  # the name of a rule, and the values of one of its groups
GroupSource = tuple[RuleGroup, str]  # with the id of a message that has these values; for (), that a text quotes


class ErasedValues(NamedTuple):
    """What must be dropped.

    Attributes:
        groups: those with an erased source message and no source left in the log; see also
        `replacing_erased_examples.py`.
        quoted: by rule, the ids of the erased messages that its computed texts quote.
    """

    groups: set[RuleGroup]
    quoted: dict[str, set[str]]


async def erased_values(client: LogClient, sources: Iterable[GroupSource]) -> ErasedValues:
    """Ask the log which source messages were erased, and return the stored values that must therefore be dropped.

    Each of `sources` pairs a rule's group, such as `user=ann`, with the id of a message that has its values. A group is
    dropped only if one of its messages was erased and none of the others is still in the log. Raises UnavailableError.
    """
    ids_by_group: dict[RuleGroup, set[str]] = {}
    for rule_group, message_id in sources:
        ids_by_group.setdefault(rule_group, set()).add(message_id)

    # Ask which of all these ids were erased, a page at a time.
    all_ids = [*set[str]().union(*ids_by_group.values())]
    erased: set[str] = set()
    for start in range(0, len(all_ids), PAGE_MESSAGES):
        reply = await client.ask(FindErased(ids=tuple(all_ids[start : start + PAGE_MESSAGES])), FoundErased)
        erased.update(reply.ids)

    # Ids under the empty group back no group. They are of messages that a computed text such as `last(error)` quotes,
    # and such a text goes as soon as its message is erased.
    values = ErasedValues(set(), {})
    for (name, group), source_ids in ids_by_group.items():
        if source_ids.isdisjoint(erased):
            continue
        if not group:
            values.quoted[name] = source_ids & erased
        elif not await _has_any(client, source_ids - erased):
            values.groups.add((name, group))
    return values


async def _has_any(client: LogClient, message_ids: set[str]) -> bool:
    for message_id in sorted(message_ids, reverse=True):
        if await client.messages([message_id], None):
            return True
    return False
