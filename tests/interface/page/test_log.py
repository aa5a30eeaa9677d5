"""The list of messages on the page."""

import csv
import gzip
import io
import json
import re
import urllib.request
from datetime import UTC, datetime, timedelta
from urllib.parse import urlsplit

import pytest

from tests.support.host import running_host
from tests.support.page import (
    CHROMIUM,
    LAYOUT_CHECKS,
    downloaded,
    expect,
    filter_by,
    get,
    line_of,
    live,
    post,
    post_at,
    texts,
    url,
)
from tests.support.proxy import below
from tests.support.waiting import eventually

# The limit for all files of the first load, compressed. They include the scripts of all views.
WEIGHT_BYTES = 190_000
SCROLLED = 6_500  # messages; the page keeps those within 5,000 of the visible ones
ROWS = 150  # limit of rows in the document

pytestmark = pytest.mark.needs(CHROMIUM)


@pytest.fixture
def own_host(tmp_path):
    """An empty host. Thousands of messages in the shared one would slow down all later searches."""
    with running_host(tmp_path) as host:
        yield host


def test_an_empty_log_below_a_path_of_a_proxy(strict_page, own_host):
    """It shows the form and the curl line; a sent message appears, as text. Everything comes from below that path."""
    asked = []
    strict_page.on("request", lambda request: asked.append(request.url))
    text = "it's <script>document.title='owned'</script> & more"
    with below("/logs/", own_host.settings.facade.address) as address:
        strict_page.goto(address)
        expect(strict_page.locator(".connect")).to_contain_text(f"threefold collect --url {address[:-1]} ")
        strict_page.get_by_role("textbox", name="Message").fill(text[:-16])
        strict_page.keyboard.type(text[-16:])  # Its slash must not act as a shortcut.
        expect(strict_page.locator(".send code").first).to_have_text(
            f"curl -X POST {address}v1/messages -H 'Content-Type: application/json' "
            "-d '{\"msg\":\"it'\\''s <script>document.title='\\''owned'\\''</script> & more\"}'"
        )
        strict_page.keyboard.press("Enter")
        expect(texts(strict_page)).to_have_text([text])
        strict_page.locator(".state.warn").click()
        expect(strict_page.locator(".banner.warn")).to_contain_text("1/1 nodes ready, 1/1 in sync")
        strict_page.goto(address)
        expect(texts(strict_page)).to_have_text([text])

        assert "Threefold" == strict_page.title()
        assert [] == [target for target in asked if not target.startswith((address, "data:"))]


@pytest.mark.usefixtures("private_context")
def test_the_page_is_small(page, host):
    """All that a browser loads for the log and for the state of the cluster, compressed."""
    loaded = set()
    page.on("request", lambda request: loaded.add(request.url))
    page.goto(url(host))
    expect(page.locator(".state.warn")).to_be_visible()
    page.goto(url(host, "/cluster"))
    expect(page.locator(".banner.warn")).to_be_visible()

    files = {target for target in loaded if "/assets/" in target or urlsplit(target).path in ("/", "/cluster")}
    assert len(files) > 10
    assert sum(map(transfer_bytes, files)) <= WEIGHT_BYTES


def transfer_bytes(address):
    """The bytes of a file as it is sent to a browser, compressed."""
    asked = urllib.request.Request(address, headers={"Accept-Encoding": "gzip"})
    with urllib.request.urlopen(asked, timeout=10) as answer:
        body = answer.read()
        assert "gzip" == answer.headers["Content-Encoding"]
    assert gzip.decompress(body)
    return len(body)


def test_a_line_has_what_a_reader_needs_and_opens_to_show_the_rest(strict_page, host):
    """Time, level, text and fields in the line; a trace and the node in the opened one. Control characters show."""
    trace = 'Traceback (most recent call last):\n  File "a.py"\nValueError: anatomy \u202e\x01'
    fields = {"level": "Error", "n": 5, "took": 2.0, "big": 12345678901234567890, "on": True, "<b>": "a\u2066"}
    [posted] = post(host, {"msg": trace, "fields": fields})
    strict_page.goto(url(host, q="anatomy"))
    line = strict_page.locator(".row", has_text="anatomy")
    expect(line.locator(".level")).to_have_text("ERROR")
    expect(texts(strict_page)).to_have_text(["ValueError: anatomy \\u202e\\x01"])
    shown = ["took=2.0", "n=5", "big=12345678901234567890", "on=true", "<b>=a\\u2066"]
    expect(line.locator(".value")).to_have_text(shown)
    stored = get(host, posted)
    assert stored["node"] not in line.text_content()

    line_of(strict_page, "anatomy").click()
    expect(strict_page.locator(".open .text")).to_contain_text('File "a.py"')
    expect(strict_page.locator(".open .text")).to_have_css("font-family", re.compile("monospace"))
    for value in (posted, stored["time"], stored["node"]):
        expect(strict_page.locator(".facts").get_by_text(value, exact=True)).to_be_visible()
    line_of(strict_page, "anatomy").click(position={"x": 5, "y": 5})
    expect(strict_page.locator(".open")).to_have_count(0)


def test_a_search_is_for_history_and_for_new_messages(strict_page, host):
    """A click on a value searches for it or leaves it out; the address bar has it all, so a link shows the same."""
    here, elsewhere = {"host": "web 1", "free": 2.0}, {"host": "web 2"}
    post(host, {"msg": "disk full", "fields": here}, {"msg": "disk full too", "fields": elsewhere})
    strict_page.goto(url(host))
    box = strict_page.get_by_role("searchbox")
    box.fill("disk full")
    box.press("Enter")
    expect(texts(strict_page)).to_have_text(["disk full too", "disk full"])
    expect(strict_page.locator("mark")).to_have_text(["disk", "full"] * 2)
    expect(live(strict_page)).to_have_text("Live")
    filter_by(strict_page, "host=web 1")
    expect(texts(strict_page)).to_have_text(["disk full"])
    filter_by(strict_page, "free=2.0")
    expect(box).to_have_value('disk full host="web 1" free=2.0')
    post(host, {"msg": "disk full again", "fields": elsewhere}, {"msg": "disk fuller", "fields": here})
    expect(texts(strict_page)).to_have_text(["disk fuller", "disk full"])

    line_of(strict_page, "disk fuller").click()
    strict_page.get_by_role("button", name="Without host=web 1").click()
    expect(box).to_have_value(re.compile("-host"))
    box.fill('disk full -host="web 1" -again')
    box.press("Enter")
    expect(texts(strict_page)).to_have_text(["disk full too"])
    expect(live(strict_page)).to_have_text("Live")
    post(host, {"msg": "disk full once more"}, {"msg": "disk full again"})
    expect(texts(strict_page)).to_have_text(["disk full once more", "disk full too"])
    strict_page.goto(strict_page.url)
    expect(texts(strict_page)).to_have_text(["disk full once more", "disk full too"])
    expect(box).to_have_value('disk full -host="web 1" -again')


def test_levels_are_known_in_every_spelling(strict_page, host):
    """The buttons count and choose them, whichever program wrote the message."""
    levels = [
        ("level", "Fatal"),
        ("severity", "ERROR2"),
        ("level", 50),
        ("severity_text", "WARNING"),
        ("PRIORITY", "4"),
    ]
    levels += [("level", "info"), ("level", "trace"), ("level", "x")]
    post(host, *({"msg": "has a level", "fields": {name: value}} for name, value in levels))
    post(host, {"msg": "has a level or not"})
    strict_page.goto(url(host, q='"has a level"'))
    buttons = strict_page.get_by_role("group", name="Levels").get_by_role("button")
    expect(buttons).to_have_text(["fatal 1", "error 2", "warn 2", "info 1", "debug 0", "trace 1", "other 2"])

    buttons.nth(1).click()
    expect(strict_page.locator(".level")).to_have_text(["ERROR", "ERROR"])
    buttons.last.click()
    expect(strict_page.locator(".level")).to_have_text(["", "", "ERROR", "ERROR"])
    post(host, {"msg": "has a level", "fields": {"level": "err"}})
    expect(buttons.nth(1)).to_have_text("error 3")
    strict_page.goto(url(host, q='"has a level"', levels="fatal,error,debug,trace"))
    expect(strict_page.locator(".level")).to_have_text(["ERROR", "TRACE", "ERROR", "ERROR", "FATAL"])


def test_bars_and_ranges_choose_the_time(strict_page, host):
    """A range of the list, one of one's own, and one that is dragged over the bars. The day stands where it changes."""
    now = datetime.now(UTC).replace(microsecond=0)
    ages = {"old": timedelta(days=3), "yesterday": timedelta(hours=23), "earlier": timedelta(hours=3)}
    post_at(host, *((now - age, {"msg": f"aged {name}"}) for name, age in ages.items()))
    post(host, {"msg": "aged not"})
    strict_page.goto(url(host, q="aged"))
    everything = ["aged not", "aged earlier", "aged yesterday", "aged old"]
    expect(texts(strict_page)).to_have_text(everything)
    old = now.astimezone() - ages["old"]
    expect(strict_page.locator(".heading").last).to_have_text(f"{old:%A}, {old.day} {old:%B %Y}")
    ranges = strict_page.get_by_label("Range", exact=True)
    ranges.select_option("Last 15 minutes")
    expect(texts(strict_page)).to_have_text(everything[:1])
    ranges.select_option("Last day")
    expect(texts(strict_page)).to_have_text(everything[:3])

    plot = strict_page.locator(".plot")
    expect(strict_page.locator(".bars")).to_have_attribute("aria-label", re.compile("^3 messages"))
    box = plot.bounding_box()
    strict_page.mouse.move(box["x"] + box["width"] * 0.5, box["y"] + 40)
    strict_page.mouse.down()
    strict_page.mouse.move(box["x"] + box["width"] * 0.94, box["y"] + 40, steps=5)
    strict_page.mouse.up()
    expect(texts(strict_page)).to_have_text(everything[1:2])
    expect(live(strict_page)).to_have_text("Go live")
    expect(strict_page).to_have_url(re.compile("from="))
    strict_page.go_back()
    expect(texts(strict_page)).to_have_text(everything[:3])

    ranges.select_option("From … to …")
    local = "%Y-%m-%dT%H:%M:30"  # a browser drops the seconds 00, which Playwright takes for an error
    expect(strict_page.get_by_label("From", exact=True)).to_be_focused()
    strict_page.get_by_label("From", exact=True).fill((now.astimezone() - timedelta(days=4)).strftime(local))
    strict_page.get_by_label("To", exact=True).fill((now.astimezone() - timedelta(hours=5)).strftime(local))
    strict_page.get_by_role("button", name="Show", exact=True).click()
    expect(texts(strict_page)).to_have_text(everything[2:])


@pytest.mark.parametrize("width", [390, 1_280])
def test_messages_stay_in_their_place_when_the_bars_come(strict_page, host, width):
    """A click would miss its line otherwise."""
    post(host, {"msg": "in its place", "fields": {"level": "error"}})
    strict_page.set_viewport_size({"width": width, "height": 800})
    held = []

    def hold(route):
        held.append(route)

    strict_page.route("**/v1/counts?*", hold, times=1)
    strict_page.goto(url(host, q="place"))
    line = line_of(strict_page, "in its place").first
    expect(line).to_be_visible()
    before = line.bounding_box()
    eventually(lambda: strict_page.title() and held)  # each call lets Playwright handle what came
    held[0].continue_()
    expect(strict_page.locator(".total b")).to_be_visible()
    assert before == line.bounding_box()


def test_what_is_found_can_be_downloaded(strict_page, host):
    """As lines that the facade takes again, and as a table in which no spreadsheet runs a formula."""
    odd = ["=1+1", "+1+1", "-1+1", "@SUM(A1)", "\t=1", "\r=1", 'a "b", c\nd']
    stored = [
        {"msg": f"{text} saved" if place else text, "fields": {"saved": True, "n": -place, "=x": text}}
        for place, text in enumerate(odd)
    ]
    post(host, *stored, {"msg": "not this", "fields": {"saved": True, "out": 1}})
    strict_page.goto(url(host, q="saved=true -out=1"))
    expect(texts(strict_page)).to_have_count(len(odd))
    files = {kind: downloaded(strict_page, kind) for kind in ("NDJSON", "CSV")}

    lines = [json.loads(line) for line in files["NDJSON"].splitlines()]
    assert stored == [{"msg": line["msg"], "fields": line["fields"]} for line in lines]
    header, *rows = csv.reader(io.StringIO(files["CSV"], newline=""))
    assert ["time", "msg", "saved", "n", "'=x", "id", "node"] == header
    assert [str(-place) for place in range(len(odd))] == [row[3] for row in rows]
    assert [*(f"'{text}" for text in odd[:4]), "'\t'=1", "'\r'=1", odd[-1]] == [row[4] for row in rows]
    assert [] == [cell for row in rows for cell in row if re.match(r"[=+@\t\r]|-\D", cell)]


def test_new_messages_wait_while_somebody_reads(strict_page, host):
    """After a pause, below the top, and beside an opened line; they are counted, and shown on request."""
    post(host, *({"msg": f"read {number}"} for number in range(100)))
    strict_page.goto(url(host, q="read"))
    expect(live(strict_page)).to_have_text("Live")

    def opened():
        line_of(strict_page, "read 99").click()

    def scrolled():
        strict_page.locator(".list").evaluate("it => it.scrollTo(0, 500)")

    for number, begin in enumerate((live(strict_page).click, opened, scrolled)):
        begin()
        expect(live(strict_page)).to_have_text("Paused")
        place = strict_page.locator(".list").evaluate("it => it.scrollTop")
        post(host, {"msg": f"read later {number}"}, {"msg": f"read later {number} too"})
        expect(live(strict_page)).to_have_text("2 new")
        expect(line_of(strict_page, f"read later {number}")).to_have_count(0)
        assert place == strict_page.locator(".list").evaluate("it => it.scrollTop")
        live(strict_page).click()
        expect(live(strict_page)).to_have_text("Live")
        expect(line_of(strict_page, f"read later {number}")).to_have_count(2)


def test_a_link_shows_one_message_between_its_neighbours(strict_page, host):
    """Also long after it was stored; the page is live again on request."""
    post(host, {"msg": "linked one"}, {"msg": "linked two"}, {"msg": "linked three"})
    strict_page.goto(url(host, q="linked two"))
    line_of(strict_page, "linked two").click()
    link = strict_page.get_by_role("link", name="Link to this message").get_attribute("href")
    post(host, *({"msg": f"after the linked {number}"} for number in range(150)))
    strict_page.goto(url(host, f"/{link}"))

    expect(strict_page.locator(".open .text")).to_have_text("linked two")
    expect(line_of(strict_page, "linked two")).to_be_in_viewport()
    shown = texts(strict_page).all_text_contents()
    place = shown.index("linked two")
    assert ["linked three", "linked two", "linked one"] == shown[place - 1 : place + 2]
    strict_page.locator(".list").evaluate("it => it.scrollTo(0, 0)")
    strict_page.get_by_role("button", name="Newer messages").click()
    expect(strict_page.get_by_role("button", name="Newer messages")).to_have_count(0)
    strict_page.locator(".list").evaluate("it => it.scrollTo(0, 0)")
    expect(line_of(strict_page, "after the linked 149")).to_be_visible()
    live(strict_page).click()
    expect(live(strict_page)).to_have_text("Live")
    expect(strict_page).to_have_url(url(host))


def test_a_link_to_no_message_says_so(page, host):
    """With the sentence of the facade."""
    page.goto(url(host, id="01a21be3-a40a-7413-b950-8fccfa8ab842"))

    expect(page.get_by_text("there is no message 01a21be3-a40a-7413-b950-8fccfa8ab842")).to_be_visible()


def test_a_long_list_keeps_only_the_messages_near_the_visible_ones(strict_page, own_host):
    """The way back reads the others again. It is complete, also with what came meanwhile."""
    post(own_host, *({"msg": f"row {number}"} for number in range(SCROLLED)))
    strict_page.goto(url(own_host, q="row"))
    box = strict_page.locator(".list")
    expect(line_of(strict_page, f"row {SCROLLED - 1}")).to_be_visible()
    while not line_of(strict_page, re.compile("row 0$")).count():
        box.evaluate("""async it => {
            const before = it.scrollHeight;
            it.scrollTo(0, before);
            for (let at = 0; it.scrollHeight === before && at < 30; at += 1) await new Promise(requestAnimationFrame);
        }""")
    assert strict_page.locator(".row").count() < ROWS

    with strict_page.expect_request("**/v1/messages?*"):
        box.evaluate("it => it.scrollTo(0, it.scrollHeight * 0.1)")
    numbers = eventually(lambda: [row for row in numbers_in(strict_page) if abs(row - SCROLLED * 0.9) < ROWS])
    assert numbers == list(range(numbers[0], numbers[0] - len(numbers), -1))
    post(own_host, {"msg": f"row {SCROLLED}"})
    expect(live(strict_page)).to_have_text("1 new")
    live(strict_page).click()
    eventually(lambda: numbers_in(strict_page)[:3] == [SCROLLED, SCROLLED - 1, SCROLLED - 2])


def numbers_in(page):
    """The numbers in the texts that are shown."""
    return [int(text.removeprefix("row ")) for text in texts(page).all_text_contents()]


def test_everything_can_be_done_by_keyboard(strict_page, host):
    """Search, move, open, close, pause, and show the keys; keys of one character can be turned off."""
    post(host, {"msg": "keys one"}, {"msg": "keys two"})
    strict_page.goto(url(host))
    expect(live(strict_page)).to_have_text("Live")
    keyboard = strict_page.keyboard
    keyboard.press("/")
    expect(strict_page.get_by_role("searchbox")).to_be_focused()
    keyboard.type("keys")
    keyboard.press("Enter")
    expect(texts(strict_page)).to_have_text(["keys two", "keys one"])
    keyboard.press("Escape")
    for key, line in (("j", "keys two"), ("j", "keys one"), ("k", "keys two"), ("ArrowDown", "keys one")):
        keyboard.press(key)
        expect(line_of(strict_page, line)).to_be_focused()
    keyboard.press("Enter")
    expect(strict_page.locator(".open .text")).to_have_text("keys one")
    keyboard.press("Escape")
    expect(strict_page.locator(".open")).to_have_count(0)
    expect(line_of(strict_page, "keys one")).to_be_focused()
    expect(live(strict_page)).to_have_text("Live")
    keyboard.press("p")
    expect(live(strict_page)).to_have_text("Paused")
    keyboard.press("p")
    expect(live(strict_page)).to_have_text("Live")

    keyboard.press("?")
    expect(strict_page.get_by_role("dialog", name="Keyboard shortcuts")).to_be_visible()
    strict_page.get_by_label("Enable single-key shortcuts").press("Space")
    keyboard.press("Escape")
    expect(strict_page.get_by_role("dialog")).to_have_count(0)
    keyboard.press("/")
    expect(strict_page.get_by_role("searchbox")).not_to_be_focused()


def test_the_focus_survives_scrolling_a_download_and_a_zoom(strict_page, host):
    post(host, *({"msg": f"focused {number}"} for number in range(90)))
    strict_page.goto(url(host, q="focused"))
    line_of(strict_page, "focused 89").focus()
    strict_page.keyboard.press("End")
    expect(line_of(strict_page, "focused 0")).to_be_visible()
    expect(strict_page.locator(".list .what:focus")).to_have_count(1)

    button = strict_page.get_by_role("button", name="Download CSV")
    with strict_page.expect_download():
        button.press("Enter")
    expect(button).to_be_focused()

    plot = strict_page.locator(".plot[tabindex]")
    for key in ("Home", "Enter"):
        plot.press(key)
    expect(strict_page).to_have_url(re.compile("from="))
    expect(strict_page.locator("figure.bars")).to_have_attribute("aria-busy", "false")
    expect(plot).to_be_focused()


@pytest.mark.parametrize("widths", [[390], [1_000, 1_280]], ids=["phone", "wider"])
def test_every_view_is_accessible_and_fits(page, host, widths):
    """With levels, an open line, a range, keys, an id, and an error."""

    def check():
        for width in widths:
            page.set_viewport_size({"width": width, "height": 800})
            LAYOUT_CHECKS[width](page)

    levels = ("error", "warn", "info", "debug")
    ids = post(host, *({"msg": "accessible", "fields": {"level": level}} for level in levels))
    page.set_viewport_size({"width": widths[0], "height": 800})
    page.goto(url(host, q="accessible", level="error,warn"))
    line_of(page, "accessible").first.click()
    page.get_by_label("Range", exact=True).select_option("From … to …")
    expect(page.locator(".open")).to_be_visible()
    expect(page.locator("figure.bars")).to_be_visible()
    expect(page.get_by_label("From", exact=True)).to_be_focused()
    check()
    page.keyboard.press("Escape")
    page.get_by_role("button", name="Cancel").click()
    page.keyboard.press("?")
    expect(page.get_by_role("dialog", name="Keyboard shortcuts")).to_be_visible()
    check()
    for view, shown in (({"id": ids[0]}, ".details"), ({"q": "(a"}, ".wrong")):
        page.goto(url(host, **view))
        expect(page.locator(shown)).to_be_visible()
        check()


def test_the_page_goes_on_after_its_facade_was_away(page, host):
    """It says so meanwhile, and then shows what was stored since."""
    post(host, {"msg": "bygone before"})
    page.goto(url(host, q="bygone"))
    expect(live(page)).to_have_text("Live")
    host.down()
    expect(page.locator(".state.bad")).to_contain_text("down")
    expect(live(page)).to_have_text("Not connected")

    host.up(lambda _line: None)
    post(host, {"msg": "bygone after"})
    expect(texts(page)).to_have_text(["bygone after", "bygone before"])
    expect(page.locator(".state.warn")).to_be_visible()


def test_the_page_resumes_from_its_position(page, host):
    """A record that is dated back beyond the first page, and arrives while there is no stream, is not missed."""
    post(host, *({"msg": f"resumed {number}"} for number in range(150)))
    held = []
    page.route(re.compile(r"position=p"), lambda route: held.append(route), times=2)  # noqa: PLW0108 (no built-in method)
    page.goto(url(host, q="resumed"))
    eventually(lambda: page.title() and held)
    live(page).click()
    held[0].fulfill(content_type="text/event-stream", body="event: truncated\n\n")
    expect(page.get_by_role("alert")).to_contain_text("Retention removed")
    post_at(host, (datetime.now(UTC) - timedelta(hours=1), {"msg": "resumed late"}))
    eventually(lambda: page.title() and held[1:])
    held[1].continue_()

    expect(live(page)).to_have_text("1 new")


def test_a_large_import_does_not_displace_the_newest_messages(strict_page, own_host):
    """More arrives than the page keeps, so it reads its list again."""
    strict_page.goto(url(own_host, q="bulk"))
    expect(live(strict_page)).to_have_text("Live")
    live(strict_page).click()
    post(own_host, {"msg": "bulk newest"})
    post_at(own_host, *[(datetime.now(UTC) - timedelta(hours=1), {"msg": "bulk old"})] * 6_500)
    expect(live(strict_page)).to_have_text(re.compile("6.?501 new"))
    live(strict_page).click()

    expect(texts(strict_page).first).to_have_text("bulk newest")
