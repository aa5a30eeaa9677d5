"""Follows watches with Match, and compares the results with those of ReadSince."""

from collections import Counter, defaultdict

from msgspec import structs

from common import ids
from common.alerts.evaluator_protocol import Match, Watch
from common.alerts.notifications import LINES
from common.protocol.requests_and_replies import ReadSince
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from nodes.query.query_engine import Scanner


def watch_of(query="", position="", **more):
    """A watch with a query as users write it."""
    return Watch(position=position, search=encoded_search(parse(query, has_topics=True)), **more)


async def follow(journal, vector, watches, live=()):
    """For each watch, all its results until none is behind."""
    results = [[] for _ in watches]
    for turn in range(1_000):
        found = await Scanner(journal).match(Match(watches=tuple(watches), ticket=turn), vector, live)
        watches = [structs.replace(watch, position=result.next) for watch, result in zip(watches, found, strict=True)]
        for earlier, result in zip(results, found, strict=True):
            earlier.append(result)
        if not any(result.behind for result in found):
            return results
    raise AssertionError("the watches do not get to the end")


def counts_of(results):
    """The number of matches of each group in some results."""
    counts = Counter()
    for tally in (tally for result in results for tally in result.tallies):
        counts[tally.group] += tally.messages
    return counts


async def read_since(journal, vector, watch, position=None):
    """The messages that ReadSince finds for a watch, and whether it reports a gap."""
    messages, position, more, truncated = [], watch.position if position is None else position, True, False
    while more:
        request = ReadSince(position=position, limit=1_000, search=watch.search, topics=watch.topics)
        page = await Scanner(journal).since(request, vector, [])
        messages, position, more, truncated = messages + page.entries, page.next, page.more, truncated or page.truncated
    return messages, truncated


async def compare(journal, vector, watches):
    """Check that Match agrees with ReadSince in each step of time; returns the results."""
    followed = await follow(journal, vector, watches)
    for watch, results in zip(watches, followed, strict=True):
        messages, truncated = await read_since(journal, vector, watch)
        step_ms, expected, counts, bounds = watch.step_ms or 2**48, defaultdict(list), Counter(), defaultdict(list)
        for message in messages:
            expected[ids.time_ms(message.id) // step_ms].append(message.id)
        for tally in (tally for result in results for tally in result.tallies):
            counts[step := tally.first_ms // step_ms] += tally.messages
            bounds[step] += [tally.first_ms, tally.last_ms]
            assert min(tally.messages, LINES) == len(tally.ids)
            assert {*tally.ids} <= {*expected[step]}, watch
        assert counts.keys() == expected.keys(), watch
        for step, found in expected.items():
            assert len(set(found)) <= counts[step] <= len(found), watch  # ReadSince may repeat a message
            assert ids.time_ms(min(found)) == min(bounds[step])
            assert ids.time_ms(max(found)) == max(bounds[step])
        assert truncated == any(result.truncated for result in results)
        assert ([], False) == await read_since(journal, vector, watch, results[-1].next)
    return followed
