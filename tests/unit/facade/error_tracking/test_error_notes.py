"""An error has one note, which stays text, stays within its topic, and leaves nothing behind."""

import pytest
from markdown_it import MarkdownIt

from common import ids
from common.client.replicated_objects import CompactedTopic
from common.error_tracking.error_notes import ERROR_NOTES, NOTE_CHARACTERS
from common.errors import UnavailableError
from common.protocol.log_message import Message, canonical
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from facade.client import replicated_objects
from facade.error_tracking.notes import handlers, storage
from facade.feature_wiring import start_background_work
from facade.greenlet_scheduler import Event
from scripts.command_line.admin import tokens
from tests.support.stored_objects import texts_in
from tests.support.waiting import eventually


def fail(system, text="disk full", topic="", service="shop"):
    system.store([Message(ids.new_id(), text, canonical({"level": "error", "service": service}), topic=topic)])


def write(http, text, kind="disk full", headers=None, query="", **members):
    body = {"kind": kind, "service": "shop", "text": text} | members
    return http.simulate_post(f"/v1/notes{query}", json=body, headers=headers)


def notes_by_row(http, headers=None):
    rows = http.simulate_get("/v1/patterns", params={"by": "kind", "marks": "open"}, headers=headers).json["patterns"]
    return {row["kind"]: [note["text"] for note in row.get("error_notes", ())] for row in rows}


@pytest.fixture
def stored(system):
    """Returns all that the topic of notes has, as one text."""
    return lambda: "".join(texts_in(system.client, ERROR_NOTES.topic))


def test_a_note_shows_in_its_row_and_on_its_page_and_replaces_the_earlier_one(system, http):
    fail(system)
    fail(system, "no route to the bank")
    write(http, "mine")
    write(http, "only for the other service", service="mail")
    [note] = write(http, "see ticket 42").json["notes"]

    assert {"disk full": ["see ticket 42"], "no route to the bank": []} == notes_by_row(http)
    assert [note] == http.simulate_get("/v1/error", params={"kind": "disk full"}).json["error_notes"]


def test_a_note_stays_when_its_row_is_merged_and_leaves_other_rows_alone(system, http):
    fail(system, "cannot notify user ann today")
    write(http, "mine", "cannot notify user ann today")
    for name in ("bob", "eve", "joe", "kim"):
        fail(system, f"cannot notify user {name} today")
    assert {"cannot notify user <*> today": ["mine"]} == notes_by_row(http)

    write(http, "all of them", "cannot notify user <*> today", **{"except": ["cannot notify user eve today"]})
    assert {"cannot notify user <*> today": ["all of them"]} == notes_by_row(http)
    for name, expected in {"bob": ["all of them"], "eve": []}.items():
        page = http.simulate_get("/v1/error", params={"kind": f"cannot notify user {name} today"}).json
        assert expected == [note["text"] for note in page["error_notes"]]


def seen(*tags):
    return {"If-Match": ", ".join(f'"{tag}"' for tag in tags)}


def test_with_if_match_only_the_version_that_was_seen_is_replaced_or_deleted(system, http):
    fail(system)
    [first] = write(http, "first", headers=seen("none")).json["notes"]
    assert 412 == write(http, "unaware", headers=seen("none")).status_code
    [second] = write(http, "second", headers=seen(first["etag"])).json["notes"]
    path = f"/v1/notes/{first['id']}"

    outdated = seen(first["etag"])
    for refusal in (write(http, "late", headers=outdated), http.simulate_delete(path, headers=outdated)):
        assert (412, [second["etag"]]) == (refusal.status_code, refusal.json["etags"])
        assert "second" not in refusal.text
    assert {"disk full": ["second"]} == notes_by_row(http)

    [repeated] = write(http, "second", headers=outdated).json["notes"]  # as after a lost response
    assert 204 == http.simulate_delete(path, headers=seen(repeated["etag"])).status_code
    assert ["none"] == write(http, "late", headers=seen(repeated["etag"])).json["etags"]


def test_the_etag_of_a_note_says_nothing_about_its_text(system, http, monkeypatch):
    fail(system)
    now_ms = ids.now_ms()
    monkeypatch.setattr(ids, "now_ms", lambda: now_ms)
    [secret] = write(http, "the PIN is 1234").json["notes"]
    http.simulate_delete(f"/v1/notes/{secret['id']}")

    [other] = write(http, "something else").json["notes"]
    [next_version] = write(http, "in the same millisecond").json["notes"]

    assert secret["etag"] == other["etag"]
    assert other["etag"] != next_version["etag"]


@pytest.mark.parametrize(("theirs", "mine"), [("ann", "<*>"), ("<*>", "ann")])
def test_if_match_also_guards_a_note_that_is_shown_through_a_merged_kind(system, http, theirs, mine):
    for name in ("ann", "bob", "eve", "joe", "kim"):
        fail(system, f"cannot notify user {name} today")
    write(http, "unrelated")
    [note] = write(http, "theirs", f"cannot notify user {theirs} today").json["notes"]
    kind = f"cannot notify user {mine} today"

    assert [note["etag"]] == write(http, "mine", kind, headers=seen("none")).json["etags"]
    assert 200 == write(http, "mine", kind, headers=seen(note["etag"])).status_code


def test_a_conflict_in_one_topic_stores_the_note_in_none(system):
    http = system.http(topics=["web", "audit"])
    for topic in ("web", "audit"):
        fail(system, topic=topic)
    tags = [note["etag"] for note in write(http, "everywhere").json["notes"]]
    write(http, "theirs", query="?topic=web")

    refusal = write(http, "mine", headers=seen(*tags))

    assert {"disk full": ["theirs", "everywhere"]} == notes_by_row(http)
    assert 2 == len(write(http, "mine", headers=seen(*refusal.json["etags"])).json["notes"])


def test_a_token_sees_and_writes_only_the_notes_of_its_topics(system, tmp_path):
    scopes = (Scope.READ, Scope.EDIT)
    listed = [Token("ann", scopes, digest_of("ann"), ("web",)), Token("root", scopes, digest_of("root"), None)]
    tokens.write(tmp_path / "tokens.toml", listed)
    http = system.http(topics=["web", "audit"], access=Access(Tokens(tmp_path / "tokens.toml")))
    ann, root = ({"Authorization": f"Bearer {name}"} for name in ("ann", "root"))

    fail(system, topic="audit")
    [secret] = write(http, "secret", headers=root).json["notes"]  # only where the error has lines
    assert ("audit", "token root") == (secret["topic"], secret["author"])
    assert 404 == write(http, "typo", "dsik full", headers=root).status_code
    fail(system, topic="web")

    assert {"disk full": []} == notes_by_row(http, ann)
    assert [] == http.simulate_get("/v1/notes", headers=ann).json["notes"]
    assert "secret" not in http.simulate_get("/v1/error", params={"kind": "disk full"}, headers=ann).text
    assert 404 == http.simulate_delete(f"/v1/notes/{secret['id']}", headers=ann).status_code
    assert 400 == write(http, "mine", headers=ann, query="?topic=audit").status_code
    write(http, "mine", headers=ann)
    assert {"mine", "secret"} == set(notes_by_row(http, root)["disk full"])


def test_no_version_of_a_deleted_note_is_left(http, stored):
    write(http, "other note", "no mta")
    write(http, "first secret")
    [note] = write(http, "second secret").json["notes"]
    assert "second secret" in stored()
    assert "first secret" not in stored()

    assert 204 == http.simulate_delete(f"/v1/notes/{note['id']}").status_code
    assert "secret" not in stored()
    assert ["other note"] == [note["text"] for note in http.simulate_get("/v1/notes").json["notes"]]
    assert 404 == http.simulate_delete(f"/v1/notes/{note['id']}").status_code


def test_a_deletion_that_has_failed_halfway_can_be_repeated(http, stored, monkeypatch):
    async def unavailable(*_):
        raise UnavailableError("logging", "no answer")

    [note] = write(http, "secret").json["notes"]
    with monkeypatch.context() as patch:
        patch.setattr(CompactedTopic, "compact", unavailable)
        assert 503 == http.simulate_delete(f"/v1/notes/{note['id']}").status_code
    assert "secret" in stored()

    assert 204 == http.simulate_delete(f"/v1/notes/{note['id']}").status_code
    assert "secret" not in stored()


def test_a_copy_that_a_concurrent_compaction_has_made_is_erased_too(system, http, stored, monkeypatch):
    [note] = write(http, "secret").json["notes"]
    late_copies = [Message(ids.new_id(), stored(), topic=ERROR_NOTES.topic)]
    compact = replicated_objects.compact

    def compact_and_copy(*given):
        compact(*given)
        if late_copies:
            system.store([late_copies.pop()])

    monkeypatch.setattr(replicated_objects, "compact", compact_and_copy)
    assert 204 == http.simulate_delete(f"/v1/notes/{note['id']}").status_code
    assert "secret" not in stored()


def test_a_copy_from_the_other_side_of_a_split_is_erased_without_any_request(system, http, stored, monkeypatch):
    monkeypatch.setattr(storage, "CHECK_S", 0.01)
    [note] = write(http, "secret").json["notes"]
    copy = Message(ids.new_id(), stored(), topic=ERROR_NOTES.topic)
    write(http, "other note", "no mta")
    http.simulate_delete(f"/v1/notes/{note['id']}")
    system.store([copy])
    assert "secret" in stored()

    scheduler = system.client.scheduler
    stop = Event(scheduler)
    start_background_work(system.client, (), stop)
    try:
        eventually(lambda: stop.wait(0.01) or "secret" not in stored())
    finally:
        stop.set()

    assert "other note" in stored()


def test_saving_a_new_note_does_not_read_the_others_again(http, monkeypatch):
    decoded = []
    decode = ERROR_NOTES.decode
    monkeypatch.setattr(ERROR_NOTES, "decode", lambda texts: (decoded.append(pair) or pair for pair in decode(texts)))

    for number in range(30):
        assert write(http, "known", service=f"shop{number}").status_code == 200

    assert len(decoded) == 30


def test_the_size_and_the_number_of_notes_are_limited(http, monkeypatch):
    monkeypatch.setattr(handlers, "MOST_NOTES", 1)
    for text in ("", " \n", "x" * (NOTE_CHARACTERS + 1)):
        assert 400 == write(http, text).status_code
    assert 200 == write(http, "é" * NOTE_CHARACTERS).status_code
    assert "threefold notes remove" in write(http, "one too many", "no mta").text
    assert 200 == write(http, "replaced").status_code


def test_a_note_stays_text_in_markdown(system, http):
    fail(system)
    write(http, "`X9\n\n# X9 <b>X9</b> ![X9](http://a) \x1b]0;X9\x07")
    markdown = http.simulate_get("/v1/error", params={"kind": "disk full"}).json["markdown"]
    tokens = [token for block in MarkdownIt().parse(markdown) for token in block.children or [block]]

    assert {"code_inline"} == {token.type for token in tokens if "X9" in token.content}
    assert "\x1b" not in markdown
