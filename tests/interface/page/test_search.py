"""Searches on the page, in a real Chromium."""

import csv
import io
import re
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.costly import COSTLY_QUERY, long_text
from tests.support.incident import ERRORS_AFTER_EXCLUSIONS, EXCLUSIONS, store_incident
from tests.support.page import (
    CHROMIUM,
    downloaded,
    expect,
    line_of,
    live,
    new_context,
    post,
    post_at,
    search,
    texts,
    url,
    violations,
)

pytestmark = pytest.mark.needs(CHROMIUM)


@pytest.fixture(scope="module")
def log(module_host):
    """A host with the messages of an incident."""
    store_incident(url(module_host, ""))
    return module_host


def listed(page):
    """The number of messages that scrolling through the whole list shows."""
    return page.locator(".list").evaluate("""async list => {
        const ids = new Set();
        for (let isLast = false; !isLast; list.scrollBy(0, list.clientHeight)) {
            await new Promise((resume) => requestAnimationFrame(() => setTimeout(resume)));
            for (const line of list.querySelectorAll(".what")) ids.add(line.dataset.id);
            isLast = list.scrollTop + list.clientHeight >= list.scrollHeight - 1
                && list.querySelector(".end").textContent.startsWith("No ");
        }
        return ids.size;
    }""")


def assert_all_show(page, count):
    """Total, bars, legend, list and download have the same number of messages."""
    expect(page.locator(".total b")).to_have_text(str(count))
    expect(page.locator(".bars")).to_have_attribute("aria-label", re.compile(f"^{count} messages"))
    assert count == sum(map(int, page.locator(".levels b").all_text_contents()))
    assert count == listed(page)
    assert count == len(downloaded(page, "NDJSON").splitlines())


@pytest.mark.parametrize(
    ("view", "count"),
    [
        ({"q": EXCLUSIONS, "level": "error"}, ERRORS_AFTER_EXCLUSIONS),
        ({"q": "failed root"}, 370),
        ({"q": "TimeoutError OR service=web", "levels": "error,other"}, 3),
    ],
)
def test_bars_legend_list_and_download_agree(strict_page, log, view, count):
    """Over any time, although the first page of the list covers only a part of it."""
    strict_page.goto(url(log, **view))

    assert_all_show(strict_page, count)


@pytest.mark.parametrize(("chosen", "count"), [("", 4), ("1h", 3)])
def test_they_still_agree_after_backdated_messages_arrive(strict_page, log, chosen, count):
    """One falls among the bars, and one before them, which is outside a chosen range."""
    message, now = {"msg": f"backdated-{count}"}, datetime.now(UTC)
    post(log, message)
    strict_page.goto(url(log, q=message["msg"], range=chosen))
    expect(strict_page.locator(".total b")).to_have_text("1")
    post(log, message)
    post_at(log, (now - timedelta(minutes=2), message))
    expect(strict_page.locator(".total b")).to_have_text("3")
    post_at(log, (now - timedelta(days=400), message))
    expect(texts(strict_page)).to_have_count(count)

    assert_all_show(strict_page, count)


@pytest.fixture(scope="module")
def in_kathmandu(browser):
    with new_context(browser, timezone_id="Asia/Kathmandu") as context:
        yield context


@pytest.mark.parametrize("days", [30, 600])
def test_a_click_on_a_bar_shows_its_messages_in_any_time_zone(in_kathmandu, log, days):
    """Page and server agree on where steps of hours and of days begin."""
    message, now = {"msg": f"zoned-{days}"}, datetime.now(UTC)
    post_at(log, *((now - timedelta(days=days * (at / 500) ** 3), message) for at in range(500)))
    with in_kathmandu.new_page() as page:
        page.goto(url(log, q=message["msg"]))
        expect(page.locator(".total b")).to_have_text("500")
        place = {"x": page.locator(".plot").bounding_box()["width"] * 0.97, "y": 50}
        page.locator(".plot").hover(position=place)
        count = re.search(r"(\d+) other", page.locator(".tip").text_content())[1]
        page.locator(".plot").click(position=place)

        expect(page.locator(".total b")).to_have_text(count)


def test_errors_have_a_position_and_empty_results_a_hint(page, log):
    """The position counts characters, not UTF-16 units, and is not shifted by the chosen levels."""
    page.goto(url(log, q="🔥 disk ) full", levels="error"))
    expect(page.locator(".problem mark")).to_have_text(")")
    expect(texts(page)).to_have_count(0)
    search(page, "rhost=10.0.0.7")  # A line has the address as text, so the hint comes with a suggestion.
    expect(page.locator(".correction")).to_contain_text("Did you mean 10.0.0.7? No message has a field rhost")
    search(page, "rhost=gateway")
    expect(page.locator(".hint")).to_contain_text("No message has a field rhost")
    search(page, "timeouterror")
    expect(page.locator(".value:first-child mark")).to_have_text(["TimeoutError"] * 3)
    expect(page.locator(".hint")).to_have_count(0)


def test_the_hint_of_an_empty_result_goes_when_a_match_arrives(page, log):
    """It would no longer be true."""
    page.goto(url(log, q="late_field=1"))
    expect(page.locator(".hint")).to_contain_text("No message has a field late_field")
    post(log, {"msg": "now it has", "fields": {"late_field": 1}})
    expect(texts(page)).to_have_text(["now it has"])
    expect(page.locator(".hint")).to_have_count(0)


def test_a_failed_count_shows_no_numbers(page, log):
    """It can be repeated."""
    page.route("**/v1/counts?*", lambda route: route.fulfill(status=503, json={"message": "no node"}), times=1)
    page.goto(url(log, q="service=zookeeper"))
    expect(page.get_by_role("alert")).to_contain_text("no node")
    expect(page.locator(".tools b")).to_have_count(0)
    page.get_by_role("button", name="Count again").click()
    expect(page.locator(".total b")).to_have_text("13")


def test_the_field_list_narrows_the_whole_query(strict_page, log):
    """A term that is added to alternatives applies to all of them."""
    strict_page.goto(url(log, q="lease OR broken OR parity"))
    strict_page.get_by_label("Filter fields").fill("serv")
    values = strict_page.locator("aside .top")
    expect(values).to_have_text(["hadoop 150", "kernel 148", "zookeeper 13"])
    strict_page.get_by_label("Exclude service=hadoop").click()
    expect(values).to_have_text(["kernel 148", "zookeeper 13"])
    values.last.click()
    expect(strict_page.locator(".total b")).to_have_text("13")


def test_names_and_values_are_completed(strict_page, log):
    """By keyboard and mouse. Enter searches for what was typed, unless a suggestion is selected."""
    strict_page.goto(url(log))
    box, options = strict_page.get_by_role("searchbox"), strict_page.get_by_role("listbox").get_by_role("option")
    box.fill("-serv")
    expect(options).to_contain_text(["service="])
    box.press("Tab")
    expect(options.first).to_have_text("sshd")
    assert [] == violations(strict_page)
    box.press("Z")
    expect(options).to_have_text(["zookeeper"])
    box.press("ArrowDown")
    box.press("Enter")
    box.press_sequentially("level>=e")
    options.filter(has_text="error").click()
    box.press_sequentially("stat")
    expect(options).to_contain_text(["status="])
    box.press("Enter")
    expect(box).to_have_value("-service=zookeeper level>=error stat")
    expect(strict_page.locator(".total b")).to_have_text("595")


def test_context_keeps_the_place_in_both_lists(strict_page, log):
    """The message stays where it is when newer ones are loaded, and the search is as it was left."""
    post(log, *({"msg": f"{'hay' if at % 3 else 'needle'} {at}", "fields": {"odd": at % 2}} for at in range(300)))
    strict_page.goto(url(log, q="needle"))
    expect(live(strict_page)).to_have_text("Live")
    strict_page.locator(".list").evaluate("list => list.scrollTo(0, 1000)")
    line_of(strict_page, "needle 150").click()
    place = line_of(strict_page, "needle 150").bounding_box()
    strict_page.get_by_role("button", name="Show context").click()
    dialog = strict_page.get_by_role("dialog", name="Context")
    expect(texts(dialog)).to_contain_text(["hay 151", "needle 150", "hay 149"])
    expect(dialog.locator(".target")).to_be_in_viewport()
    inner_place = dialog.locator(".target").bounding_box()
    dialog.get_by_role("button", name="Newer messages").dispatch_event("click")
    expect(dialog.get_by_text("No newer message")).to_be_attached()
    assert inner_place == dialog.locator(".target").bounding_box()
    dialog.get_by_role("combobox").select_option("Same odd")
    expect(dialog.locator(".target + .row .text")).to_have_text("hay 148")
    post(log, {"msg": "needle meanwhile"})
    strict_page.keyboard.press("Escape")

    expect(live(strict_page)).to_have_text("1 new")
    expect(strict_page.locator(".context")).to_have_count(0)
    assert place == line_of(strict_page, "needle 150").bounding_box()


def test_values_are_shown_as_stored_and_a_click_finds_them(strict_page, log):
    """Numbers that JavaScript would change, scripts that need joiners, and names and values that look like syntax."""
    fields = {"big": 9007199254740993, "one": 1.0, "tiny": 1e-7, "fa": "نمی\u200cشود", "emoji": "👩\u200d💻"}
    fields |= {"msg": "a*", "level": "odd", 'a "b"=': "C:\\new (x)", "OR": "OR", "__proto__": ":1,", "lines": "a\nb"}
    fields |= {"long": "語" * 1_200}
    others = dict.fromkeys(fields, "ab") | {"big": 9007199254740992, "one": 2}
    for at, name in enumerate(fields):  # Each click leaves out one more of these.
        post(log, {"msg": "exactly not", "fields": dict([*fields.items()][:at]) | {name: others[name]}})
    post(log, {"msg": "exactly this", "fields": fields})
    strict_page.goto(url(log, q="exactly"))
    for at, value in enumerate(fields.values()):
        expect(texts(strict_page)).to_have_count(1 + len(fields) - at)
        line_of(strict_page, "exactly this").click()
        shown = strict_page.locator(".fields .value").nth(at)
        assert str(value) == shown.text_content()
        strict_page.locator(".fields .uses").nth(at).get_by_text("Only").click()
        # The new list closes the line. Until then, the old list may draw just as many rows below that open line.
        expect(strict_page.locator(".details")).to_have_count(0)
    expect(texts(strict_page)).to_have_text(["exactly this"])


def test_matches_are_highlighted_where_the_server_found_them(strict_page, log):
    """After an emoji, with another case or composition, for a pattern, and far into a long line."""
    post(log, {"msg": f"🔥 {'x' * 2_000} İstanbul Straße cafe\u0301 gate 42"})
    strict_page.goto(url(log, q=r'istanbul STRASSE café msg~"gate \d+"'))

    expect(strict_page.locator("mark")).to_have_text(["İstanbul", "Straße", "cafe\u0301", "gate 42"])
    expect(strict_page.locator("mark").first).to_be_in_viewport()


def test_terminal_output_is_readable(strict_page, log):
    """Colours are applied; cursor movements, links, overstrike and the earlier states of a progress bar do not show."""
    shown = {
        "\x1b[1;32mpassed\x1b(B\x1b[m in \x1b[38;5;196m3 s\x1b[0m\r\n": "passed in 3 s",
        "\x1b[?25l\x1b[2K\x1b]8;;http://example.invalid\x1b\\a link\x1b]8;;\x07": "a link",
        "10%\r50%\r100%": "100%",
        "N\bNA\bA_\bM_\bE": "NAME",
    }
    post(log, *({"msg": text, "fields": {"tty": True}} for text in reversed(shown)))
    strict_page.goto(url(log, q="tty=true"))

    expect(texts(strict_page)).to_have_text(list(shown.values()))
    expect(strict_page.locator(".green.bold, .red")).to_have_text(["passed", "3 s"])


def test_csv_has_a_distinct_column_for_each_field(strict_page, log):
    """Also for names of built-in columns and of JavaScript's properties, and beyond the width of a spreadsheet."""
    names = ["time", "msg", "ID", "fields.time", "constructor", "__proto__", 'a,"b"']
    post(log, {"msg": "columns", "fields": dict.fromkeys(names, 1.0)}, {"msg": "columns"})
    post(log, *({"msg": "columns", "fields": {f"f{row}-{at}": "x" for at in range(30)}} for row in range(35)))
    strict_page.goto(url(log, q="columns"))
    header, full, empty, *wide = csv.reader(io.StringIO(downloaded(strict_page, "CSV"), newline=""))

    assert len(header) == len({name.lower() for name in header}) < 1_024
    assert ["1.0"] * 7 == full[2:9]
    assert [""] * 7 == empty[2:9]
    assert '"f34-29":"x"' in wide[-1][header.index("other fields")]


def test_csv_has_no_formula_wherever_a_spreadsheet_splits_it(strict_page, log):
    """At commas, semicolons or tabs, with or without regard to quotes; in texts, values and the names of fields."""
    signs, starts = "=+-@\uff1d\uff0b\uff0d\uff20", ["", "a,", "a;", "a\t", "a\n", "a\r", "a\r\n", "a\u2028", ";;"]
    gaps = ["", " ", '"', '" ', "\t", "\xa0", "\u3000", "\ufeff"]
    values = [f"{start}{gap}{sign}SUM(1)" for start in starts for gap in gaps for sign in signs]
    plain = ["a-b; c=d, e@f", 'say "hi";\n\tat x', "-1.5"]
    post(log, *({"msg": text, "fields": {"split": text}} for text in (*plain, *values)))
    post(log, {"msg": "names", "fields": dict.fromkeys(["split", " =a", "a;=b", "a;'=b", "a,@b"], "1")})
    strict_page.goto(url(log, q="split=*"))
    text = downloaded(strict_page, "CSV")

    header, *rows = csv.reader(io.StringIO(text, newline=""))
    assert len(header) == len(set(header))
    assert len(plain) + len(values) + 1 == len(rows)
    assert plain == [row[1] for row in rows[: len(plain)]]
    cells = {cell for line in text.splitlines() for cell in re.split("[,;\t]", line)}
    for separator in ",;\t":
        cells.update(*csv.reader(io.StringIO(text, newline=""), delimiter=separator))
    assert {"-1.5"} == {cell for cell in cells if re.match(rf'[\s"\ufeff]*[{re.escape(signs)}]', cell)}


def test_incomplete_highlights_are_marked(strict_page, log):
    """So that nobody takes them for all matches."""
    post(log, {"msg": long_text(), "fields": {"costly": True}})
    strict_page.goto(url(log, q="costly=true (blob OR " + " OR ".join(COSTLY_QUERY.split(" OR ")[:40]) + ")"))
    expect(strict_page.get_by_text("not fully highlighted")).to_be_visible()


def test_a_second_download_is_offered_after_the_first(page, log):
    """Also if the token may not poll the cluster status, so that nothing else redraws the page."""
    page.route("**/v1/cluster", lambda route: route.fulfill(status=403, json={"message": "needs admin"}))
    page.goto(url(log, q="service=zookeeper", to=datetime.now(UTC).isoformat()))
    expect(page.locator(".total b")).to_have_text("13")

    assert downloaded(page, "NDJSON") == downloaded(page, "NDJSON")
