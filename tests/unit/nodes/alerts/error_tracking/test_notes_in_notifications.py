"""A notification about an error has its note, as text."""

import json
from asyncio import sleep

import pytest

from common.alerts.destinations.kinds import alertmanager, discord, ntfy, pagerduty, slack, teams, webhook
from common.error_tracking.error_notes import ERROR_NOTES, NoteEntry, StoredNote
from common.error_tracking.marks.mark_storage import MarkScope
from common.error_tracking.marks.message_kind_hashes import hash_of
from common.protocol.log_message import Message
from tests.support.alert_world import AlertWorld, new_id
from tests.support.notifications import changed, content_of, envelope
from tests.support.virtual_time import in_virtual_time


def note_of(text, topic="default", service="shop"):
    scope = MarkScope(topic, service)
    return StoredNote(
        scope=scope, kind_hash=hash_of("disk failed"), wildcards=(), text=text, author="user ada", at_ms=0
    )


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_notification_has_the_present_note_of_its_own_topic_and_service():
    async with AlertWorld() as world:

        def store(note, *, is_deleted=False):
            version = new_id(world.clock_ms("c"))
            entry = NoteEntry(note.id, version, note.scope.topic, None if is_deleted else note)
            world.logs["c"].append([Message(version, ERROR_NOTES.encode(entry), topic=ERROR_NOTES.topic)])

        async def notes_of_next_notification():
            await sleep(2)
            world.post("disk failed", service="shop", level="error")
            await sleep(4)
            return [note.text for note in world.receivers.received["ops"][-1].error_notes]

        world.define("r", "failed", cooldown="0s")
        for note in (note_of("mine"), note_of("secret", topic="audit"), note_of("other", service="mail")):
            store(note)
        assert ["mine"] == await notes_of_next_notification()
        store(note_of("mine"), is_deleted=True)
        assert [] == await notes_of_next_notification()


@pytest.mark.parametrize("kind", [alertmanager, discord, ntfy, pagerduty, slack, teams])
@pytest.mark.parametrize("new_kinds", [0, 1, 2])
def test_a_note_stays_text(kind, new_kinds):
    content = content_of("disk failed")._replace(error_notes=[note_of("mine <!channel> @everyone ```\n\x1b[2J")])
    if new_kinds:
        content = changed(content, new_kinds=1, values=(("pattern", "disk failed"),))
    sent = envelope(*[content] * max(new_kinds, 1))
    body = kind.post(sent).body.decode()

    assert "Note: mine" in body
    assert "(user ada)" in body
    for markup in ("<!channel>", "@everyone", "\x1b", "\\u001b"):
        assert markup not in body
    if kind is discord:
        assert 2 == body.count("```")


def test_a_webhook_gets_the_note_unchanged():
    content = content_of("disk failed")._replace(error_notes=[note_of("<!channel>\n")])
    note = json.loads(webhook.post(envelope(content)).body)["error_note"]
    assert ("<!channel>\n", "user ada") == (note["text"], note["author"])
