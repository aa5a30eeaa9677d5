"""Counts the windows of a threshold rule in the log."""

from collections import Counter, defaultdict

from msgspec import structs

from common import ids
from common.client.log import LogClient
from common.errors import QueryError
from common.protocol.alert_rules import Rule
from common.protocol.messages import PAGE_MESSAGES, Count, Counted, Page, Read
from common.protocol.notifications import LINES, Group
from common.protocol.search import Search, upgraded_search
from common.query.dimensions import PATTERN, values_of
from common.query.parser import parse
from nodes.alerts.destinations.links import group_query
from nodes.alerts.windows import COUNTED_GROUPS, RECOUNTED_GROUPS, Span, WindowCount, Windows

SAMPLED_BURSTS = COUNTED_GROUPS  # limit on the bursts of one recount whose lines are searched for


async def count_windows(client: LogClient, rule: Rule, span: Span) -> list[WindowCount]:
    """The largest groups and all bursts of each window in a range of time; raises UnavailableError."""
    request = Count(
        step_ms=rule.window_ms,
        after=ids.previous(ids.first_id(span[0])),
        before=ids.first_id(min(span[1], ids.HIGHEST_MS)),
        search=upgraded_search(rule.search),
        topics=rule.topics,
        group=rule.by,
        top=PAGE_MESSAGES,
    )
    windows: dict[int, Counter[Group]] = defaultdict(Counter)
    while True:
        reply = await client.ask(request, Counted)
        for index, step in enumerate(reply.steps):
            if not rule.by:
                windows[step.begin_ms][()] += step.messages
                continue
            groups = windows[step.begin_ms]
            groups.update({tuple(values_of(key)): messages for key, messages in reply.summaries[index].values})
            windows[step.begin_ms] = Counter(dict(groups.most_common(2 * PAGE_MESSAGES)))
        if reply.next is None:
            return [
                WindowCount(start_ms, group, messages)
                for start_ms, groups in windows.items()
                for rank, (group, messages) in enumerate(groups.most_common())
                if rank < RECOUNTED_GROUPS or messages > (rule.above or 0)
            ]
        request = structs.replace(request, after=reply.next)


async def with_lines(client: LogClient, rule: Rule, counts: list[WindowCount], known: Windows) -> list[WindowCount]:
    """Adds ids to the counts of new bursts, because the rule has kept none of their earlier matches.

    The ids also tell later whether the group's values were erased. A group that no query can select gets none.

    Raises UnavailableError.
    """
    bursts = [count for count in counts if count.messages > (rule.above or 0) and not known.has_fired(count)]
    sampled: dict[WindowCount, WindowCount] = {}
    bursts.sort(key=lambda burst: (-burst.start_ms, -burst.messages))  # the largest groups are those that fire alone
    for burst in bursts[:SAMPLED_BURSTS]:
        if (search := _search_of(rule, burst.group)) is None:
            continue
        request = Read(
            after=ids.previous(ids.first_id(burst.start_ms)),
            before=ids.first_id(min(burst.start_ms + rule.window_ms, ids.HIGHEST_MS)),
            limit=LINES,
            search=search,
            topics=rule.topics,
        )
        page = await client.ask(request, Page)
        sampled[burst] = burst._replace(ids=tuple(message.id for message in page.entries))
    return [sampled.get(count, count) for count in counts]


def _search_of(rule: Rule, group: Group) -> Search | None:
    """The search for the matches of one group; None if there is none. A pattern may also select other groups."""
    if not rule.by:
        return upgraded_search(rule.search)
    query = group_query(rule.query, dict(zip(rule.by, group, strict=True)))
    if PATTERN in rule.by or query == rule.query.strip():
        return None
    try:
        return Search.of(parse(query, has_topics=True))
    except QueryError:
        return None
