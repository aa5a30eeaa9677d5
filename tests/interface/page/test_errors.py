"""The kinds of errors on the page, in a real Chromium."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.page import (
    CHROMIUM,
    assert_accessible_and_fits,
    assert_fits,
    downloaded,
    expect,
    post,
    post_at,
    search,
    texts,
    url,
)

pytestmark = pytest.mark.needs(CHROMIUM)
LOCKED, NO_PRICE = "sqlite3.OperationalError: database is locked", "KeyError: 'price'"


def raised(cause, function, service="shop"):
    frame = f'  File "/app/views.py", line 7, in {function}\n    return cart["price"]'
    text = f"Exception on /api/{function} [POST]\nTraceback (most recent call last):\n{frame}\n{cause}"
    return {"msg": text, "level": "error", "service": service}


@pytest.fixture(scope="module")
def now():
    """It is taken when these tests begin, which may be long after their import."""
    return datetime.now(UTC).replace(microsecond=0)


@pytest.fixture(scope="module")
def log(module_host, now):
    """Two errors that began days ago, and three of the last hour. Two of those differ only in their frame.

    A request has failed some hours ago, once without a level and once with the level that the journal gives it.
    """
    minutes_ago = [
        (raised(LOCKED, "stock"), [4_000, *range(10, 50, 5)]),
        (raised(LOCKED, "stock", "worker"), [3]),
        ({"msg": "upstream 10.0.0.7 timed out", "level": "error", "service": "nginx"}, [3_000, 40, 30, 1]),
        (raised(NO_PRICE, "checkout"), [20, 15]),
        ({"msg": "disk <b>full</b>", "level": "fatal"}, [10]),
        (raised(NO_PRICE, "refund"), [5]),
        (raised("TimeoutError: no cache", "list") | {"level": "info"}, [2]),
        ({"msg": "request", "took_ms": 7, "method": "POST", "path": "/cart/7", "status": 500}, [200]),
        ({"msg": "request", "took_ms": 7, "method": "POST", "path": "/cart/7", "status": 500, "PRIORITY": "6"}, [190]),
    ]
    post_at(module_host, *((now - timedelta(minutes=age), record) for record, ages in minutes_ago for age in ages))
    return module_host


def ages(kind, now):
    """How many minutes ago a kind first and last occurred."""
    times = (datetime.fromisoformat(time.get_attribute("datetime")) for time in kind.locator("time").all())
    return [(now - time) / timedelta(minutes=1) for time in times]


def section(page, name):
    return page.get_by_role("navigation").get_by_role("link", name=name)


def list_messages(kind):
    """Open the page of a row, and go from there to the search for its messages."""
    kind.get_by_role("link").click()
    kind.page.get_by_role("link", name="List them").click()


def test_what_is_broken_and_since_when(strict_page, log, now):
    page = strict_page
    page.goto(url(log, range="1h"))
    section(page, "Errors").click()

    kinds = page.locator(".error-kind")
    expect(kinds.locator("bdi")).to_contain_text([NO_PRICE, NO_PRICE, "disk <b>full", LOCKED, "upstream <*> timed out"])
    expect(kinds.locator("b")).to_have_text(["2", "1", "1", "9", "3"])
    expect(kinds.locator(".level")).to_have_text(["NEW", "NEW", "NEW", "", ""])
    expect(kinds.nth(3).locator(".place")).to_have_text("shop, worker views.py:stock")
    expect(kinds.nth(4).locator(".place")).to_have_text("nginx")
    assert [[20, 15], [5, 5], [10, 10], [4_000, 3], [3_000, 1]] == [ages(kind, now) for kind in kinds.all()]
    assert 2 == kinds.first.locator("path").get_attribute("d").count("M")
    page.set_viewport_size({"width": 360, "height": 740})
    assert_accessible_and_fits(page)

    list_messages(kinds.first)
    expect(page.get_by_role("searchbox")).to_have_value(re.compile(r"@record\(kind\) = "))
    expect(texts(page)).to_have_text([f"{NO_PRICE} at views.py:checkout · Exception on /api/checkout [POST]"] * 2)
    page.go_back()
    page.go_back()
    list_messages(kinds.filter(has_text="upstream"))
    expect(texts(page)).to_have_text(["upstream 10.0.0.7 timed out"] * 4)  # The page covers the whole log.


def test_the_list_is_sorted_and_its_link_keeps_the_order(strict_page, log):
    page = strict_page
    page.goto(url(log, range="1h", view="errors"))
    counts = page.locator(".error-kind b")

    page.get_by_label("Order").select_option("count")
    expect(counts).to_have_text(["9", "3", "2", "1", "1"])
    page.get_by_label("Order").select_option("first")
    expect(counts).to_have_text(["1", "1", "2", "3", "9"])
    page.get_by_label("Order").select_option("last")
    page.reload()
    expect(counts).to_have_text(["3", "9", "1", "1", "2"])


def test_chosen_levels_replace_that_of_errors_and_a_new_kind_appears_by_itself(strict_page, log):
    strict_page.goto(url(log, view="errors", levels="warn", q="mail OR post | rename service as app"))
    expect(strict_page.locator(".patterns .end")).to_have_text("No errors found.")
    post(log, {"msg": raised("OSError: no mail", "send")["msg"], "fields": {"level": "warn"}})
    list_messages(strict_page.locator(".error-kind", has_text="NEW"))
    expect(texts(strict_page)).to_contain_text(["OSError: no mail"])


def test_the_parts_of_errors_complete_split_and_filter(strict_page, log):
    page = strict_page
    page.goto(url(log, levels="error", range="1h"))
    box, options = page.get_by_role("searchbox"), page.get_by_role("listbox").get_by_role("option")
    page.get_by_label("Split by").select_option("@error(type)")
    expect(page.locator(".keys")).to_contain_text("KeyError")

    box.fill("@error(t")
    options.filter(has_text="@error(type)").click()
    options.filter(has_text="KeyError").click()
    expect(box).to_have_value(re.compile(r"^@error\(type\) = KeyError"))
    box.fill("| stats count() by @error(f")
    expect(options).to_have_text(["@error(frame)"])

    search(page, "KeyError | stats count() by @error(frame)")
    page.locator(".grid").get_by_role("button", name="views.py:refund").click()
    expect(box).to_have_value('KeyError @error(frame) = "views.py:refund"')
    expect(texts(page).locator("mark")).to_have_text(["KeyError"])


def test_a_failed_request_without_a_level_is_listed_charted_completed_and_filtered(strict_page, log):
    page = strict_page
    kind = "POST /cart/* 500"
    box = page.get_by_role("searchbox")
    page.goto(url(log, view="errors"))
    list_messages(page.locator(".error-kind", has_text=kind))
    expect(texts(page)).to_have_count(2)
    page.get_by_role("button", name="Patterns").click()
    page.get_by_role("button", name="Chart numbers").click()
    expect(page.get_by_label("Chart", exact=True)).to_have_value("took_ms")

    box.fill("@record(k")
    for text in ("@record(kind)", kind):
        page.get_by_role("listbox").get_by_role("option").filter(has_text=text).first.click()
    expect(box).to_have_value(f'@record(kind) = "{kind}" ')

    page.goto(url(log, q="| stats count() by @record(kind)"))
    page.locator(".grid").get_by_role("button", name=kind).click()
    expect(texts(page)).to_have_count(2)


def test_a_kind_is_ignored_resolved_and_back(strict_page, shared_host):
    page = strict_page
    fixed, harmless = raised(NO_PRICE, "marked", "marking"), raised(LOCKED, "marked", "marking")
    post_at(shared_host, *((datetime.now(UTC) - timedelta(minutes=1), line) for line in (fixed, *[harmless] * 3)))
    page.goto(url(shared_host, q="@service=marking"))
    section(page, "Errors").click()
    kinds = page.locator(".error-kind")

    def click(title, *actions):
        for action in actions:
            kinds.filter(has_text=title).get_by_role("button", name=action, exact=True).click()

    click(NO_PRICE, "Resolve or ignore", "Resolve")
    expect(kinds).to_have_count(1)
    page.get_by_role("button", name="Undo").click()
    kinds.filter(has_text=NO_PRICE).get_by_role("link").focus()
    for key in ("Tab", "Enter", "Tab", "Enter"):  # The same with the keyboard.
        page.keyboard.press(key)
    expect(kinds).to_have_count(1)
    click(LOCKED, "Resolve or ignore", "Ignore")
    assert_accessible_and_fits(page)
    click(LOCKED, "for a week")
    expect(page.get_by_text("2 ignored or resolved kinds are hidden")).to_be_visible()
    expect(kinds).to_have_count(0)

    page.get_by_role("button", name="Show hidden").click()
    expect(kinds.locator(".marked")).to_have_text([re.compile("ignored .* until"), re.compile("resolved")])
    click(LOCKED, "Reopen")
    expect(kinds).to_have_count(1)
    page.get_by_role("button", name="Hide again").click()
    post_at(shared_host, (datetime.now(UTC), fixed))
    expect(kinds.locator(".level")).to_have_text(["BACK", "NEW"])


def test_a_laptop_shows_ten_errors_with_one_button_each(strict_page, shared_host):
    page, service = strict_page, "checkout-and-payments-2026"
    cause = "RuntimeError: " + "the payment provider has rejected the request, " * 6
    lines = [
        raised(cause, f"charge_the_stored_card_{letter}", service) | {"environment": name, "release": "9f8e7d6c" * 5}
        for letter in "abcdefghijkl"
        for name in ("production-europe", "production-america", "staging", "preview")
    ]
    post_at(shared_host, *((datetime.now(UTC), line) for line in lines))
    page.goto(url(shared_host, view="errors", q=f"@service={service}"))

    tenth = page.locator(".error-kind").nth(9)
    for width, height in ((1440, 800), (1366, 650)):
        page.set_viewport_size({"width": width, "height": height})
        expect(tenth).to_be_in_viewport(ratio=1)
        expect(tenth.get_by_role("button")).to_have_count(1)
        expect(page.get_by_text("Errors", exact=True).filter(visible=True)).to_have_count(1)
        assert_fits(page)
    assert_accessible_and_fits(page)


def test_the_chart_the_fields_and_the_downloads_are_one_click_away(strict_page, log):
    page = strict_page
    page.goto(url(log, view="errors", q="upstream", range="1h"))
    expect(page.locator(".error-kind")).to_have_count(1)
    expect(page.locator(".chart, aside, .downloads")).to_have_count(0)
    page.get_by_role("button", name="Chart and fields").click()
    expect(page.locator(".plot")).to_be_visible()
    expect(page.get_by_role("complementary", name="Fields")).to_be_visible()
    assert 3 == len(downloaded(page, "NDJSON").splitlines())

    section(page, "Messages").click()
    expect(texts(page)).to_have_text(["upstream 10.0.0.7 timed out"] * 3)


@pytest.mark.parametrize(
    ("place", "shown"),
    [
        ({"levels": "error"}, ".levels .error[aria-pressed=true]"),
        ({"levels": "error,fatal", "topic": "default", "span": "all"}, ".levels .fatal[aria-pressed=true]"),
        ({"by": "@service", "series": "all"}, ".keys :text('nginx')"),
        ({"step": "5m", "order": "asc", "column": "service"}, ".plot"),
        ({"field": "service"}, "aside [title=service][aria-expanded=true]"),
    ],
)
def test_a_link_shows_what_it_asks_for(strict_page, log, place, shown):
    strict_page.goto(url(log, view="errors", q="upstream", range="1h", **place))
    expect(strict_page.locator(".error-kind b")).to_have_text(["3"])
    expect(strict_page.locator(shown)).to_be_visible()


def test_the_list_says_that_it_leaves_out_old_errors(strict_page, shared_host):
    line = {"msg": "the archive is gone", "level": "error", "service": "archive"}
    post_at(shared_host, *((datetime.now(UTC) - timedelta(days=age), line) for age in (0, 400)))
    strict_page.goto(url(shared_host, view="errors", q="@service=archive"))
    expect(strict_page.locator(".omitted")).to_contain_text("Not in the counts of errors: 1 older message")
    strict_page.get_by_role("button", name="Include", exact=True).click()
    expect(strict_page.locator(".error-kind b")).to_have_text(["2"])


def test_rows_with_the_same_title_and_frame_show_their_kinds(strict_page, shared_host):
    for container in ("prices", "stock"):
        line = raised("KeyError: 'A-17'", "price", "alike")
        line["msg"] = line["msg"].replace('cart["price"]', f"{container}[sku]")
        post_at(shared_host, (datetime.now(UTC), line))
    strict_page.goto(url(shared_host, view="errors", q="@service=alike"))
    for container in ("prices", "stock"):
        expect(strict_page.locator(".error-kind", has_text=f"views.py:price: {container}[]")).to_be_visible()


def test_a_change_is_ignored_and_reopened(strict_page, log):
    page = strict_page
    page.goto(url(log, range="1h", q="disk"))
    page.get_by_role("button", name="Changes", exact=True).click()

    for action in ("Ignore", "permanently"):
        page.get_by_role("button", name=action, exact=True).click()
    expect(page.get_by_text("1 ignored change is hidden")).to_be_visible()
    expect(page.locator("li.change")).to_have_count(0)
    for action in ("Show hidden", "Reopen"):
        page.get_by_role("button", name=action).click()
    expect(page.get_by_role("button", name="Ignore", exact=True)).to_be_visible()
    assert_accessible_and_fits(page)
