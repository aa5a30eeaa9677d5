"""Screens keep up with the log and the clock, or say that they do not."""

import re
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.support.page import CHROMIUM, downloaded, expect, line_of, live, post, post_at, search, texts, url

pytestmark = pytest.mark.needs(CHROMIUM)

# The browser gets the first stream of new messages at 1 kB a second after its start, as over a slow network.
SLOW_FIRST_STREAM = """{
    const realFetch = fetch;
    let isFirst = true;
    window.fetch = async (url, options) => {
        const answer = await realFetch(url, options);
        if (options?.headers?.Accept !== "text/event-stream" || !isFirst) return answer;
        isFirst = false;
        let events = 0;
        async function transform(chunk, controller) {
            if (events > 600) await new Promise((resume) => setTimeout(resume, chunk.length));
            events += new TextDecoder().decode(chunk).split("data: ").length - 1;
            controller.enqueue(chunk);
        }
        return new Response(answer.body.pipeThrough(new TransformStream({ transform })), answer);
    };
}"""
# Notes each text that the Live button shows.
NOTE_STATES = """() => {
    window.states = new Set();
    const button = document.querySelector(".live");
    new MutationObserver(() => states.add(button.textContent)).observe(button, { subtree: true, characterData: true });
}"""
SMALL_TARGETS = """() => [
        ...document.querySelectorAll("button, select, summary, nav a, td a, h2 a, footer a, label:has(input)"),
    ]
    .filter((element) => element.checkVisibility())
    .map((element) => [element.textContent.trim(), element.getBoundingClientRect()])
    .filter(([, { width, height }]) => width < 24 || height < 24)
    .map(([text]) => text)"""


def total(page):
    return page.locator(".total b")


def test_with_the_oldest_first_the_list_the_total_and_the_download_follow_a_sliding_range(strict_page, module_host):
    page = strict_page
    now = datetime.now(UTC)
    post_at(module_host, (now - timedelta(seconds=174), {"msg": "tick 0"}), (now, {"msg": "tick 2"}))
    page.goto(url(module_host, q="tick", range="3m", order="asc"))
    expect(live(page)).to_have_text("Live")

    post(module_host, {"msg": "tick 3"})
    post_at(module_host, (now - timedelta(seconds=1), {"msg": "tick 1"}))
    expect(texts(page)).to_have_text(["tick 1", "tick 2", "tick 3"])  # The first one leaves the range after 6 s.
    expect(total(page)).to_have_text("3")
    assert 3 == len(downloaded(page, "NDJSON").splitlines())

    line_of(page, "tick 2").click()
    post(module_host, {"msg": "tick 4"})
    page.locator(".end").get_by_role("button", name="Show 1 new message").click()
    expect(texts(page)).to_have_text(["tick 1", "tick 2", "tick 3", "tick 4"])
    expect(page.locator(".end")).to_contain_text("No newer message")

    page.get_by_role("checkbox", name="Oldest first").uncheck()
    expect(texts(page).first).to_have_text("tick 4")
    expect(page.locator(".end")).to_contain_text("since")
    expect(page.locator(".end")).not_to_have_text(page.locator(".end").text_content())


def test_new_messages_follow_a_list_that_is_scrolled_to_its_end_and_a_linked_message(strict_page, module_host):
    page = strict_page
    post(module_host, *({"msg": f"step {number}"} for number in range(60)))
    page.goto(url(module_host, q="step", order="asc"))
    expect(total(page)).to_have_text("60")
    page.locator(".end").scroll_into_view_if_needed()
    expect(texts(page).last).to_have_text("step 59")

    (last_id,) = post_at(module_host, (datetime.now(UTC), {"msg": "step 60"}))
    expect(texts(page).last).to_have_text("step 60")
    expect(total(page)).to_have_text("61")

    page.goto(url(module_host, q="step", id=last_id))
    expect(page.locator(".newer")).to_contain_text("No newer message as of")
    post(module_host, {"msg": "step 61"})
    page.get_by_role("button", name="Check again").click()
    expect(texts(page).first).to_have_text("step 61")


def test_a_page_whose_stream_lags_behind_an_import_says_so_and_jumps_to_its_end(strict_page, module_host):
    page = strict_page
    page.add_init_script(SLOW_FIRST_STREAM)
    page.goto(url(module_host, q="imported"))
    expect(live(page)).to_have_text("Live")
    expect(total(page)).to_have_text("0")
    page.evaluate(NOTE_STATES)

    # The page's check of its stream waits until the import is over, so that the test does not depend on their speeds.
    checks = []
    is_check = re.compile(r"position=[^&]+&.*limit=")
    page.route(is_check, lambda route: route.continue_() if checks else checks.append(route))
    begin = datetime.now(UTC) - timedelta(days=3)
    records = [(begin + timedelta(minutes=number), {"msg": f"imported {number}"}) for number in range(4_000)]
    for first in range(0, len(records), 1_000):
        post_at(module_host, *records[first : first + 1_000])
    while not checks:
        page.wait_for_timeout(50)
    checks[0].continue_()

    expect(texts(page).first).to_have_text("imported 3999")
    expect(total(page)).to_have_text("4,000")
    expect(live(page)).to_have_text("Live")
    assert "Catching up" in page.evaluate("[...states]")


def test_back_drops_a_text_that_was_typed_but_not_searched(strict_page, module_host):
    page = strict_page
    post(module_host, {"msg": "apple"})
    page.goto(url(module_host, q="pear"))
    search(page, "apple")
    page.get_by_label("Range").select_option("1h")
    page.get_by_role("searchbox").fill("plum")

    page.go_back()

    expect(page.get_by_role("searchbox")).to_have_value("apple")
    expect(texts(page)).to_have_text(["apple"])


def test_a_timeout_within_a_response_is_described_in_plain_words(page, module_host):
    released = threading.Event()

    class Stalling(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", "100")
            self.end_headers()
            self.wfile.write(b"{")
            released.wait(60)

    page.goto(url(module_host, "/alerts"))
    page.evaluate(
        "() => { const timeout = AbortSignal.timeout; AbortSignal.timeout = () => timeout.call(AbortSignal, 1000); }"
    )
    with ThreadingHTTPServer(("127.0.0.1", 0), Stalling) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            page.route("**/v1/alerts", lambda route: route.continue_(url=f"http://127.0.0.1:{server.server_port}/"))
            expect(page.locator("main")).to_contain_text("The server is not responding")
        finally:
            released.set()
            server.shutdown()


@pytest.mark.usefixtures("private_context")
def test_the_overview_keeps_its_tiles_while_the_host_is_down(page, module_host):
    post(module_host, {"msg": "parcel", "fields": {"town": "Lund"}})
    for name, query in {"parcels": "parcel", "towns": "parcel | stats count() by town"}.items():
        assert page.request.put(url(module_host, f"/v1/searches/{name}"), data={"query": query, "pinned": True}).ok
    page.clock.install()
    page.goto(url(module_host, "/overview"))
    parcels, towns = (page.get_by_role("region", name=name).locator(".tile-result") for name in ("parcels", "towns"))
    expect(parcels).to_contain_text(re.compile(r"1\s*messages|messages\s*1"))
    expect(towns).to_contain_text("Lund")
    expect(page.locator(".compared")).to_be_visible()

    page.route(re.compile("/v1/|/readyz"), lambda route: route.abort())
    page.get_by_role("button", name="Refresh").click()
    expect(page.locator("main > .out-of-date")).to_contain_text("not responding")
    page.clock.fast_forward(600_000)
    expect(page.locator(".tile-result .out-of-date")).to_have_count(2)
    expect(page.locator(".changes .out-of-date")).to_have_count(1)
    expect(parcels).to_contain_text(re.compile(r"1\s*messages|messages\s*1"))
    expect(towns).to_contain_text("Lund")
    expect(page.locator(".compared")).to_be_visible()

    post(module_host, {"msg": "parcel", "fields": {"town": "Graz"}})
    page.unroute_all()
    page.get_by_role("button", name="Refresh").click()
    expect(towns).to_contain_text("Graz")
    expect(page.locator(".out-of-date")).to_have_count(0)


def test_a_member_whose_node_is_down_is_not_up_although_another_node_still_sees_it(strict_page, module_host):
    status = strict_page.request.get(url(module_host, "/v1/cluster")).json()
    (living,) = status["logging_nodes"]
    status["logging_nodes"].append(living | {"address": "b:1", "status": "down", "state": "down"})
    member = {"uuid": "u", "partitions": 15, "seen_by": [living["address"]], "entries": None}
    status["hazelcast"]["members"] = [
        member | {"address": "a:5701", "node": living["address"]},
        member | {"address": "b:5701", "node": "b:1"},
    ]
    strict_page.route("**/v1/cluster", lambda route: route.fulfill(json=status))

    strict_page.goto(url(module_host, "/cluster"))

    expect(strict_page.locator(".minor .badge")).to_have_text(["up", "suspect"])


def test_the_controls_on_a_phone_are_large_enough_for_a_finger(strict_page, module_host):
    page = strict_page
    post(module_host, {"msg": "tapped", "fields": {"level": "error", "finger": "thumb"}})
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(url(module_host, q="tapped"))
    line_of(page, "tapped").click()
    expect(total(page)).to_have_text("1")
    assert [] == page.evaluate(SMALL_TARGETS)

    ready_by_path = {
        "/?view=errors": ".error-kind",
        "/?view=error&kind=tapped": ".error-state",
        "/sources": "tbody",
        "/cluster": "tbody",
        "/overview": ".compared",
    }
    for path, ready in ready_by_path.items():
        page.goto(url(module_host, path))
        expect(page.locator(ready).first).to_be_visible()
        assert [] == page.evaluate(SMALL_TARGETS), path
