"""How the page presents rows, times and mistakes."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.support.page import CHROMIUM, expect, line_of, live, post_at, search, texts, url

TIME = datetime(2025, 12, 22, 6, 45, tzinfo=UTC)
ROWS = {  # the stored text of an error at that time, and its row
    "2025-12-22 06:45:00,123 ERROR no ink": "no ink",
    "2025-12-22 06:45:00,123 - app.db - ERROR - no ink": "app.db - no ink",
    "06:45:00.123 [main] ERROR a.Printer - no ink": "[main] a.Printer - no ink",
    "[2025-12-22T08:45:00+02:00] [error] no ink": "no ink",
    "\x1b[2m2025-12-22T06:45:00Z\x1b[0m \x1b[31mERR\x1b[0m no ink": "no ink",
    "Dec 22 06:45:00 pc cups[7]: ERROR: no ink": "pc cups[7]: no ink",
    '::1 - - [22/Dec/2025:06:45:00 +0000] "GET /ink"': '::1 - - "GET /ink"',
    "ts=2025-12-22T06:45:00Z level=error ink=0": "ink=0",
    "error in state ERROR since 06:45:00 today": "error in state ERROR since 06:45:00 today",
    "2025-12-21 06:45:00 ERROR a day late": "2025-12-21 06:45:00 a day late",
    "2025-12-22T06:45:00+02:00 two hours late": "2025-12-22T06:45:00+02:00 two hours late",
    "00:11:22:33:44:55 left": "00:11:22:33:44:55 left",
    '{"event":"jam","sheet":4}': "jam",
    "INFO is another level": "INFO is another level",
    '{"ts":1766385900.5,"level":"error","tray":{"ink":1.0,"tint":"cyan"}}': "tray.ink=1.0 tray.tint=cyan",
    '{"ink":': '{"ink":',
}

pytestmark = pytest.mark.needs(CHROMIUM)


def test_a_row_omits_what_it_repeats_but_never_a_match(strict_page, host):
    times = {text: TIME + timedelta(milliseconds=at) for at, text in enumerate(reversed(ROWS))}
    post_at(host, *((time, {"msg": text, "level": "error", "unit": "printer"}) for text, time in times.items()))
    strict_page.goto(url(host, q="unit=printer"))
    expect(texts(strict_page)).to_have_text([*ROWS.values()])
    expect(strict_page.locator(".member")).to_have_text(["sheet=4"])
    line_of(strict_page, "app.db").click()
    expect(strict_page.locator(".open .text")).to_contain_text("06:45:00,123 - app.db - ERROR")
    for word in ("cyan", "22/Dec"):
        search(strict_page, f'unit=printer "{word}"')
        expect(texts(strict_page).locator("mark")).to_have_text([word])


def test_the_later_parts_of_a_long_entry_are_labelled(strict_page, host):
    post_at(host, (TIME, {"msg": "row ok; " * 18_000, "level": "error", "unit": "importer"}))
    strict_page.goto(url(host, q="unit=importer level=error"))
    expect(texts(strict_page)).to_have_count(3)
    expect(strict_page.locator(".later-part")).to_have_text(["part 3 of 3", "part 2 of 3"])


def test_the_utc_switch_changes_times_days_and_typed_ranges(browser, host):
    time = (datetime.now(UTC) - timedelta(days=2)).replace(hour=23, minute=0, second=0, microsecond=0)
    post_at(host, (time, {"msg": "zoned"}))
    with browser.new_context(timezone_id="Asia/Kolkata") as context:
        page = context.new_page()
        page.goto(url(host, q="zoned"))
        expect(page.locator(".row time")).to_have_text("04:30:00.000")
        page.get_by_role("button", name="UTC").click()
        expect(page.locator(".row time")).to_have_text("23:00:00.000")
        expect(page.locator(".day")).to_contain_text(f"{time:%A}")
        page.get_by_label("Range", exact=True).select_option("From … to …")
        page.get_by_label("From", exact=True).fill(f"{time:%F}T22:10")
        page.get_by_role("button", name="Show", exact=True).click()
        assert "T22%3A10" in page.url


def test_mistakes_in_a_link_are_named(page, host):
    for mistake in ({"range": "yesterday"}, {"from": "yesterday"}, {"levels": "error,yesterday"}):
        page.goto(url(host, **mistake))
        expect(page.get_by_role("alert")).to_contain_text('not "yesterday"')
    page.goto(url(host, q="(open", range="36h"))
    expect(live(page)).to_have_text("Not live")
    expect(page.get_by_label("Range", exact=True)).to_contain_text("Last 36h")
    expect(page).to_have_title("(open · Threefold")
