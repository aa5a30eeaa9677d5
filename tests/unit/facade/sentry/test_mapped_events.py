"""An event gets the original frames from its service's source maps, and is stored whatever is wrong with those."""

import json
import re
import uuid
from functools import partial

import psutil
import pytest

from common.alerts.destinations.chat_and_mail_text import NoticeLayout
from common.config import TopicSettings
from common.flow_control.pacing import RateLimit
from common.protocol.log_message import Message
from common.query.error_tracking import classify_record
from facade.ingest import memory_limits
from facade.sentry import handlers
from facade.sentry.source_maps import loaded_maps, map_reader
from facade.sentry.source_maps.loaded_maps import LoadedMaps
from facade.sentry.source_maps.store import MapStore
from tests.support.dsn import add_dsn
from tests.support.notifications import content_of
from tests.support.sentry import event, send
from tests.support.source_maps import bundle, new_debug_id, poster, upload

HIDDEN = "k3Jd8sLq0Zx7Vb2Nm"
CART = f'const API_KEY = "{HIDDEN}";\nfunction total(cart) {{\n  return cart.net;\n}}\n'
CART += "class PayError extends Error {\n  constructor() {\n    super();\n  }\n}\n"
# The map below gives these columns of the minified line to `total`, React, the ignored file, and `PayError`.
TOTAL, REACT, IGNORED, CONSTRUCTOR, GENERATED = 1, 11, 21, 31, 41
SOURCE_MAP = {
    "version": 3,
    "sources": ["webpack://shop/./src/cart.ts", "../node_modules/react/index.js", "../lib/polyfill.js"],
    "sourcesContent": [CART, "render();", "patch();"],
    "ignoreList": [2],
    "names": [],
    "mappings": "AAEE,UCFF,UCAA,UFMI,U",
}
READING = "Cannot read properties of undefined (reading 'net')"


class Shop:
    """A facade with a key for the web page `shop`."""

    def __init__(self, system):
        self.http = system.http(topics={"web": TopicSettings(retention_gb=1)})
        self.dsn = add_dsn(self.http, topic="web", origins=["https://shop.example"])

    def upload(self, source_map=SOURCE_MAP, script=b"x"):
        debug_id = new_debug_id()
        status, answer = upload(poster(self.http), bundle({debug_id: json.dumps(source_map).encode()}, script))
        assert (200, "ok") == (status, answer.get("state")), answer
        return debug_id

    def fail(self, debug_id, *columns, error=f"TypeError: {READING}", dsn=None):
        """Send an error from a build's script, and return the stored message. The last column is the innermost."""
        script = f"https://shop.example/assets/index-{debug_id[:7]}0.js"
        frames = [
            {"filename": script, "function": "mj", "lineno": 1, "colno": column, "in_app": True}
            for column in columns or [TOTAL]
        ]
        return self.send(frames, {script: debug_id}, error, dsn)

    def send(self, frames, debug_ids, error=f"TypeError: {READING}", dsn=None):
        name, _, message = error.partition(": ")
        images = [{"type": "sourcemap", "code_file": script, "debug_id": each} for script, each in debug_ids.items()]
        exception = {"type": name, "value": message, "stacktrace": {"frames": frames}}
        item = event(None, platform="javascript", exception={"values": [exception]}, debug_meta={"images": images})
        event_id = item[1]["event_id"]
        # The answer has only the id, so a public key cannot read source code.
        assert {"id": event_id} == send(self.http, dsn or self.dsn, item).json
        messages = self.http.simulate_get("/v1/messages", params={"topic": "web"}).json["messages"]
        return next(message for message in messages if message["fields"]["sentry.event_id"] == event_id)

    def page(self, message):
        return self.http.simulate_get("/v1/error", params={"at": message["id"], "topic": "web"}).json


@pytest.fixture
def shop(system, monkeypatch):
    caches = []
    create = LoadedMaps.create
    monkeypatch.setattr(LoadedMaps, "create", lambda *arguments: caches.append(create(*arguments)) or caches[-1])
    monkeypatch.setattr(loaded_maps, "WAIT_S", 60)  # The machine may be busy.
    yield Shop(system)
    caches[0].close()


def kind_of(message):
    return classify_record.spelled(classify_record.key_of(message["msg"], message["fields"]))


def frames_of(page):
    return page["occurrence"]["stack"]["exceptions"][0]["frames"]


def test_the_page_and_the_chat_show_the_original_line(shop):
    message = shop.fail(shop.upload(), REACT, TOTAL, IGNORED, GENERATED)
    page = shop.page(message)

    generated, ignored, own, react = frames_of(page)
    assert "src/cart.ts:3:3 in total\n    return cart.net;" == own["text"]
    assert [1, 2, 3, 4, 5, 6, 7, 8] == [line["line"] for line in own["source"]]
    assert own["minified"].endswith(".js:1:1 in mj")
    assert "node_modules/react/index.js" == react["path"]
    assert [own] == [frame for frame in (generated, ignored, own, react) if frame["in_app"]]
    assert "TypeError at cart.ts:total: net" == page["kind"]
    assert [] == page["notes"]
    assert HIDDEN not in json.dumps(message)

    content = content_of()._replace(lines=[Message(message["id"], message["msg"], json.dumps(message["fields"]))])
    assert "Code: src/cart.ts:3 in total: return cart.net;" in NoticeLayout(3_800).body([content])


def test_a_bug_has_one_kind_in_all_builds_and_browsers(shop):
    wordings = {
        "TypeError at cart.ts:total: sum": [
            "TypeError: e.sum is not a function",
            "TypeError: Abe.cart.sum is not a function",
            "TypeError: t(...).sum is not a function",
            "TypeError: n.sum is not a function. (In 'n.sum()', 'n.sum' is undefined)",
        ],
        "TypeError at cart.ts:total: not a function": [
            "TypeError: e is not a function",
            "TypeError: qTe is not a function",
            "TypeError: (0 , r.ab) is not a function",
            "TypeError: e[t] is not a function",
        ],
        "TypeError at cart.ts:total: items": [
            "TypeError: e.items is not iterable",
            "TypeError: can't access property Symbol.iterator, t.items is undefined",
        ],
        "TypeError at cart.ts:total: net": ['TypeError: can\'t access property "net", e is undefined'],
        "Error at cart.ts:total: declined": ["Qe: card declined", "h0e: card declined"],
    }
    builds = [shop.upload(), shop.upload()]
    for kind, errors in wordings.items():
        for index, error in enumerate(errors):
            message = shop.fail(builds[index % 2], error=error)
            assert kind == kind_of(message)
            assert error == message["msg"]
    in_firefox = shop.fail(builds[0], TOTAL, CONSTRUCTOR, error="Qe: card declined")
    assert "Error at cart.ts:total: declined" == kind_of(in_firefox)


@pytest.mark.slow
def test_the_kind_skips_what_is_not_the_application_whoever_has_called_it(shop):
    """Such a caller makes the nodes choose the frame again. The SDK wraps every click and every timer."""
    debug_ids = {"/a.js": shop.upload()}
    for innermost in (IGNORED, CONSTRUCTOR, GENERATED):
        own = [{"filename": "/a.js", "function": "mj", "lineno": 1, "colno": column} for column in (TOTAL, innermost)]
        for caller in ("sentryWrapped", "pay/<"):
            outermost = {"filename": "/vendor.js", "function": caller, "lineno": 1, "colno": 1}
            message = shop.send([outermost, *own], debug_ids)
            assert "TypeError at cart.ts:total: net" == kind_of(message), (innermost, caller)
        assert 3 == len(frames_of(shop.page(message))), innermost


def test_without_its_map_an_event_keeps_its_kind_and_its_page_names_the_map(shop):
    debug_id = new_debug_id()
    message = shop.fail(debug_id, 47_842, error="TypeError: e.cart.sum is not a function")
    page = shop.page(message)

    assert "TypeError at assets/index.js:<anonymous>: cart.sum" == page["kind"]
    assert 47_842 == frames_of(page)[0]["column"]
    missing, warning = page["notes"]
    assert re.search(rf"`index-\w+\.js` \(debug id {debug_id}\) was missing .*source-maps\.md", missing)
    assert "may mix several bugs" in warning


@pytest.mark.parametrize(("function", "column", "notes"), [("mj", 47_842, 1), ("total", 12, 0)])
def test_the_page_of_a_minified_error_without_debug_ids_warns(shop, function, column, notes):
    frame = {"filename": "/app/dist/cart.js", "function": function, "lineno": 3, "colno": column, "in_app": True}
    page = shop.page(shop.send([frame], {}))
    assert notes == len([note for note in page["notes"] if "may mix several bugs" in note])


def test_a_path_loses_what_the_bundler_has_added(shop):
    sources = ["/./src/cart.ts?1f", "@acme/shop/./src/pay.ts", "..\\..\\src\\tax.ts"]
    message = shop.fail(shop.upload(SOURCE_MAP | {"sources": sources, "ignoreList": []}), TOTAL, REACT, IGNORED)
    for place in ("(src/cart.ts:3:3)", "(src/pay.ts:1:1)", "(src/tax.ts:1:1)"):
        assert place in message["fields"]["exception.stacktrace"]


def test_a_map_applies_only_to_its_own_service(shop):
    other = add_dsn(shop.http, "shop2", topic="web", origins=["https://shop.example"])
    debug_id = shop.upload()
    assert "cart.net" in json.dumps(shop.fail(debug_id))
    assert "cart.net" not in json.dumps(shop.fail(debug_id, dsn=other))


@pytest.mark.parametrize(
    ("mappings", "note"), [("AAAA,AA,ggggggggggggggggggggggB", "is damaged"), (";;AAAA", "does not cover")]
)
def test_an_event_with_a_useless_map_is_stored_as_it_came(shop, mappings, note):
    page = shop.page(shop.fail(shop.upload(SOURCE_MAP | {"mappings": mappings})))
    assert "mj" == frames_of(page)[0]["function"]
    assert note in page["notes"][0]


@pytest.mark.slow
def test_an_io_error_is_not_called_damage_and_is_soon_tried_again(shop, tmp_path, monkeypatch):
    debug_id = shop.upload()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "absent"))
    assert "I/O error" in shop.page(shop.fail(debug_id))["notes"][0]

    (tmp_path / "absent").mkdir()
    monkeypatch.setattr(loaded_maps, "IO_RETRY_S", 0)
    assert "TypeError at cart.ts:total: net" == kind_of(shop.fail(debug_id))


def test_a_script_that_crashes_the_library_is_left_out(shop):
    debug_id = shop.upload(script=b"x=" + b"[" * 100_000 + b"]" * 100_000)
    assert "TypeError at cart.ts:total: net" == kind_of(shop.fail(debug_id))


def test_an_event_does_not_wait_long_for_a_map_and_a_later_one_gets_it(shop, system, monkeypatch):
    debug_id = shop.upload()
    may_load = system.scheduler.event()
    load = MapStore.load
    monkeypatch.setattr(MapStore, "load", lambda *arguments: may_load.wait() and load(*arguments))

    with monkeypatch.context() as patch:
        patch.setattr(loaded_maps, "WAIT_S", 0.05)
        assert "in time" in shop.page(shop.fail(debug_id))["notes"][0]
    may_load.set()
    assert "TypeError at cart.ts:total: net" == kind_of(shop.fail(debug_id))


def test_a_large_event_stops_waiting_for_its_map_before_its_keys_queue_is_full(shop, system, monkeypatch):
    monkeypatch.setattr(handlers, "COSTLY_BYTES", 0)
    monkeypatch.setattr(memory_limits, "SENDER_QUEUE", 2)
    debug_id = shop.upload()
    monkeypatch.setattr(MapStore, "load", lambda *_: system.scheduler.event().wait())

    # The first would wait for a minute, and hold the slot that the second one needs.
    sendings = [system.scheduler.started(partial(shop.fail, each)) for each in (debug_id, new_debug_id())]

    for sending in sendings:
        assert READING in system.scheduler.wait(sending, 30)["msg"]


@pytest.mark.slow
def test_one_service_cannot_keep_the_host_loading_maps(shop, monkeypatch):
    monkeypatch.setattr(loaded_maps, "WORK_TIME", RateLimit(burst=1, interval_s=60))
    other = add_dsn(shop.http, "books", topic="web", origins=["https://shop.example"])
    first, second = shop.upload(), shop.upload()
    upload(poster(shop.http), bundle({second: json.dumps(SOURCE_MAP).encode()}), "books")

    assert "cart.net" in json.dumps(shop.fail(first))
    assert "in time" in shop.page(shop.fail(second))["notes"][0]
    assert "cart.net" in json.dumps(shop.fail(second, dsn=other))


def test_costly_lookups_are_paused_but_known_positions_are_still_mapped(shop, monkeypatch):
    monkeypatch.setattr(map_reader.MapReader, "take_cpu_s", lambda _reader: 600)
    debug_id = shop.upload()
    shop.fail(debug_id)

    assert "in time" in shop.page(shop.fail(debug_id, REACT))["notes"][0]
    assert "cart.net" in json.dumps(shop.fail(debug_id))


def test_an_event_that_its_source_lines_make_too_large_is_stored(shop):
    source = ("word " * 80 + "\n") * 20
    debug_id = shop.upload(SOURCE_MAP | {"sourcesContent": [source] * 3})
    assert "cart.ts" in kind_of(shop.fail(debug_id, *[TOTAL] * 150))


def test_only_a_few_of_a_thousand_invented_debug_ids_are_looked_up(shop, monkeypatch):
    asked = []
    monkeypatch.setattr(MapStore, "version_of", lambda _store, _service, debug_id, _timeout_s: asked.append(debug_id))
    debug_ids = {f"/{number}.js": str(uuid.uuid4()) for number in range(1_000)}
    shop.send([{"filename": script, "lineno": 1, "colno": 1} for script in debug_ids], debug_ids)
    assert 0 < len(asked) <= 25


@pytest.mark.slow
def test_the_least_recently_used_map_makes_room_and_is_loaded_again(shop, monkeypatch):
    monkeypatch.setattr(loaded_maps, "MAX_READERS", 1)
    first = shop.upload()
    earlier_children = set(psutil.Process().children())  # The readers of other tests may still be ending.
    shop.fail(first)
    (reader,) = set(psutil.Process().children()) - earlier_children
    shop.fail(shop.upload())
    reader.wait(60)
    assert "node_modules/react" in json.dumps(shop.fail(first, REACT))


def test_a_host_without_the_library_refuses_uploads_and_stores_events(shop, monkeypatch):
    debug_id = shop.upload()
    monkeypatch.setattr(map_reader, "find_spec", lambda _name: None)

    status, answer = upload(poster(shop.http), bundle({new_debug_id(): json.dumps(SOURCE_MAP).encode()}))
    assert 400 == status
    assert "install 'symbolic" in json.dumps(answer)
    assert "lacks the Python package symbolic" in shop.page(shop.fail(debug_id))["notes"][0]
