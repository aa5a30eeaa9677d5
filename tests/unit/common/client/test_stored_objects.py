"""Tests of the objects in internal topics: versions, tombstones, compaction, and the stored form of rules."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest
from msgspec.structs import replace

from common import ids
from common.alerts.group_mutes import GroupTable
from common.alerts.rule_encoding import RULES
from common.alerts.rule_table import RuleTable
from common.alerts.rules import GroupMute, Rule, RuleEntry
from common.client import token_cache_file
from common.client.replicated_objects import (
    APPEND_BYTES,
    KEEP_MS,
    SPARE_BYTES,
    CompactedTopic,
    ObjectTable,
    is_mostly_outdated,
    new_version,
    next_version,
)
from common.client.token_cache_file import TOKENS
from common.errors import UnavailableError
from common.protocol.log_message import Message
from common.protocol.read_position import Position
from common.protocol.requests_and_replies import Append, Forget, ReadSince
from common.protocol.search import Search
from common.security.tokens import TokenEntry
from tests.support.tokens import token_named

RULE = Rule(name="errors", query="", search=Search(), notify=("ops",))


def id_of(time_ms):
    return ids.id_at(time_ms * 1_000_000, 0)


def entry_at(time_ms, rule=RULE, name="errors", **options):
    return RuleEntry(name=name, version=id_of(time_ms), rule=rule, **options)


def test_only_tombstones_expire():
    live, expired, recent = entry_at(1), entry_at(1, None, "expired"), entry_at(2, None, "recent")
    table = ObjectTable(RULES, map(RULES.encode, (live, expired, recent)))
    assert [RULES.encode(live), RULES.encode(recent)] == table.prune(now_ms=2 + KEEP_MS)


def test_a_change_wins_over_an_entry_from_a_clock_that_is_ahead():
    replaced = entry_at(ids.HIGHEST_MS - 10)
    assert new_version(replaced) > replaced.version


@pytest.mark.parametrize("option", ["delay_ms", "for_ms", "new_ms", "status_ms"])
def test_an_option_is_stored_in_a_member_of_its_own(option):
    entry = entry_at(1, replace(RULE, **{option: 5}))
    text = RULES.encode(entry)
    assert entry == msgspec.json.decode(text, type=RuleEntry)
    assert entry == RuleTable([text]).entries["errors"]


def test_a_mute_by_release_0_3_keeps_what_that_release_does_not_know():
    complete = entry_at(1, replace(RULE, severity="info"), edited_ms=1)
    table = RuleTable(map(RULES.encode, (complete, entry_at(2, muted_until_ms=9))))
    assert "info" == table.entries["errors"].rule.severity
    assert 9 == table.entries["errors"].muted_until_ms
    edited = entry_at(3, replace(RULE, notify=("others",)))
    table.add([RULES.encode(edited)])
    assert edited == table.entries["errors"]


def test_the_newest_mute_of_a_group_counts_until_the_groups_or_topics_change():
    rule = entry_at(1, origin="origin")

    def mute(host, version):
        return msgspec.json.encode(
            GroupMute("errors", "origin", GroupMute.scope_of(rule), (host,), version, 9)
        ).decode()

    table = GroupTable(GroupMute, [mute("a", "2"), mute("a", "1"), mute("b", "1")])
    assert {("a",): "2", ("b",): "1"} == {group: entry.version for group, entry in table.of(rule).items()}
    assert not table.of(replace(rule, by_changed_ms=5))
    assert not table.of(replace(rule, origin="made again"))
    assert not table.of(replace(rule, rule=replace(RULE, topics=("audit",))))
    assert [mute("a", "2")] == table.prune(lambda entry: entry.group == ("b",))
    assert [("a",)] == list(table.of(rule))


class OnePageLog:
    """A client of a log that has one large message, written at 5 s."""

    def __init__(self):
        self.requests = []

    async def ask(self, request, _expect):
        self.requests.append(request)
        if isinstance(request, ReadSince):
            return SimpleNamespace(entries=[Message(id_of(5_000), "x" * 200_000)], next=request.position, more=False)
        return None


async def test_a_compaction_copies_before_it_removes_and_its_ids_follow_those_read():
    client = OnePageLog()
    topic = CompactedTopic("_alerts", client, now_ms=lambda: 1_000)
    await topic.read(lambda _texts: None)
    assert topic.needs_compaction
    await topic.compact(["live"])
    assert [ReadSince, Append, Forget] == [type(request) for request in client.requests]
    assert client.requests[1].entries[0].id > id_of(5_000)
    assert not topic.needs_compaction


def test_a_change_wins_over_a_simultaneous_amendment():
    replaced = entry_at(1)
    assert replaced.version < next_version(replaced) < id_of(3) < new_version(replaced)


def test_a_mute_by_release_0_3_is_completed_from_the_newest_entry_also_for_a_compaction():
    older, newer = (
        entry_at(time_ms, replace(RULE, runbook=f"https://runbooks.test/{time_ms}"), edited_ms=time_ms)
        for time_ms in (1, 2)
    )
    table = RuleTable(map(RULES.encode, (newer, older, entry_at(3, muted_until_ms=9))))
    assert newer.rule == RuleTable(table.prune(now_ms=3)).entries["errors"].rule


def page_of(text, number, *, more=False, time_ms=1):
    """The page with the record `number`."""
    return SimpleNamespace(entries=[Message(id_of(time_ms), text)], next=Position({1: number}, ()).text(), more=more)


async def test_a_read_follows_all_pages():
    pages, texts = [page_of("first", 1, more=True), page_of("second", 2)], []
    client = AsyncMock(**{"ask.side_effect": pages})
    await CompactedTopic("_alerts", client, now_ms=lambda: 1).read(texts.extend)
    assert ["first", "second"] == texts
    assert pages[0].next == client.ask.call_args.args[0].position


async def test_a_compaction_keeps_what_is_read_while_it_copies():
    pages, forgotten = [page_of("during", 2), page_of("before", 1)], []

    async def ask(request, _expect):
        if isinstance(request, Append):
            await topic.read(lambda _texts: None)
        elif isinstance(request, Forget):
            forgotten.append(request.position)
        return pages.pop() if isinstance(request, ReadSince) else None

    topic = CompactedTopic("_alerts", SimpleNamespace(ask=ask), now_ms=lambda: 1)
    await topic.read(lambda _texts: None)
    await topic.compact(["live"])
    assert [page_of("before", 1).next] == forgotten


async def test_new_ids_increase_but_stay_within_what_nodes_accept():
    client = AsyncMock(**{"ask.return_value": page_of("from a clock far ahead", 1, time_ms=10 * ids.AHEAD_MS)})
    topic = CompactedTopic("_alerts", client, now_ms=lambda: 1)
    assert ids.time_ms(topic.new_id()) < ids.time_ms(topic.new_id())
    await topic.read(lambda _texts: None)
    assert ids.time_ms(topic.new_id()) < ids.AHEAD_MS


def test_a_topic_is_outdated_above_twice_its_live_entries_and_a_spare():
    assert not is_mostly_outdated(2_000 + SPARE_BYTES, 1_000)
    assert is_mostly_outdated(2_001 + SPARE_BYTES, 1_000)


async def test_the_copies_of_a_compaction_cause_no_further_one():
    topic = CompactedTopic("_alerts", OnePageLog(), now_ms=lambda: 1)
    await topic.compact(["x" * 200_000])
    for _ in range(2):
        await topic.read(lambda _texts: None)
        assert not topic.needs_compaction
    await topic.read(lambda _texts: None)
    assert topic.needs_compaction


async def test_texts_are_appended_in_batches_of_limited_bytes_and_counted_once_stored():
    client = AsyncMock(**{"ask.side_effect": [None, None, UnavailableError("log", "down")]})
    topic, text = CompactedTopic("_alerts", client, now_ms=lambda: 1), "é" * (APPEND_BYTES // 20)
    await topic.append([text] * 11)
    requests = [call.args[0] for call in client.ask.call_args_list]
    assert [10, 1] == [len(request.entries) for request in requests]
    assert all(request.fresh for request in requests)
    assert "_alerts" == requests[1].entries[0].topic
    with pytest.raises(UnavailableError):
        await topic.append(["lost"])
    assert 11 == topic.written


@pytest.mark.slow
async def test_a_page_that_could_not_be_used_is_read_again():
    client = AsyncMock(**{"ask.return_value": page_of("text", 1)})
    topic = CompactedTopic("_alerts", client, now_ms=lambda: 1)
    with pytest.raises(ZeroDivisionError):
        await topic.read(lambda _texts: 1 / 0)
    await topic.read(lambda _texts: None)
    first, second = (call.args[0] for call in client.ask.call_args_list)
    assert first == second
    assert ("_alerts",) == second.topics


def test_a_compaction_copies_the_newest_entry_with_the_members_of_later_releases():
    newest = RULES.encode(entry_at(2)).removesuffix("}") + ',"later":1}'
    table = ObjectTable(RULES, [newest, '{"type":"other","name":"errors"}', RULES.encode(entry_at(1))])
    assert [newest] == table.prune(now_ms=2)


def test_the_copy_of_the_tokens_is_replaced_as_a_whole(tmp_path):
    file = tmp_path / "new" / "data" / token_cache_file.FILE
    added, revoked = (TokenEntry(token_named("ci"), id_of(1), "me", is_revoked=flag) for flag in (False, True))
    assert {} == token_cache_file.load(file)
    token_cache_file.save(file, [added, revoked])
    assert [added, revoked] == list(token_cache_file.load(file).values())
    token_cache_file.save(file, [revoked])
    assert {revoked.name: revoked} == token_cache_file.load(file)
    assert [file] == list(file.parent.iterdir())
    assert 0o700 == file.parent.stat().st_mode & 0o777
    with pytest.raises(IsADirectoryError):
        token_cache_file.load(file.parent)


def test_a_revocation_never_expires():
    text = TOKENS.encode(TokenEntry(token_named("ci"), id_of(1), "me", is_revoked=True))
    assert [text] == ObjectTable(TOKENS, [text]).prune(now_ms=10 * KEEP_MS)


def test_a_mute_by_release_0_3_is_not_attributed_to_the_author_of_an_earlier_one():
    table = RuleTable([RULES.encode(entry_at(1, edited_ms=1, muted_until_ms=5, muted_by="ann"))])
    assert "ann" == table.entries["errors"].muted_by
    table.add([RULES.encode(entry_at(2, muted_until_ms=9))])
    assert "" == table.entries["errors"].muted_by


def test_an_amendment_is_one_millisecond_after_its_entry():
    assert 8 == ids.time_ms(next_version(entry_at(7)))
