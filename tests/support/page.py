"""The page in a real Chromium."""

import contextlib
import json
import shutil
import urllib.request
from urllib.parse import urlencode

from axe_playwright_python.base import AXE_SCRIPT
from playwright import sync_api

CHROMIUM = "chromium-headless-shell"  # that of Debian; a tab costs half the CPU time of one in the full browser
# A test's page is closed too soon for optimized code or frequent garbage collections to pay off.
V8_FLAGS = (
    "--no-opt --no-maglev --no-flush-bytecode "
    "--single-threaded-gc --min-semi-space-size=32 --initial-old-space-size=512"
)
OPTIONS = [
    *("--no-sandbox", "--disable-gpu", "--disable-background-networking", "--disable-dev-shm-usage"),
    f"--js-flags={V8_FLAGS}",
    *("--in-process-gpu", "--enable-features=NetworkServiceInProcess2"),  # Fewer processes take less CPU time.
]
TIMEOUT_MS = 60_000  # on a busy machine, a fenced node may be kept out for 16 s before it joins
# A new tab has no session storage. It drops what earlier tabs have stored, and dismisses the pointer to the sources.
RESET_STORAGE = """if (origin !== "null" && !sessionStorage.getItem("is-reset")) {
    sessionStorage.setItem("is-reset", "1");
    localStorage.clear();
    localStorage.setItem("threefold-sources-dismissed", "1");
}"""
# Only the ids leave the browser: Playwright takes longer to copy the whole report than axe to make it.
# Most of axe's time goes into the contrast of each text. So a text is left out if one with the same look has passed:
# the same classes, font and colour, on the same backgrounds.
SERIOUS_VIOLATIONS = """async ([options, known]) => {
    const readable = new Set(JSON.parse(known));
    const scheme = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    function lookOf(element) {
        const { color, fontSize, fontWeight, textShadow } = getComputedStyle(element);
        const look = [scheme, element.localName, element.className, color, fontSize, fontWeight, textShadow];
        for (let at = element; at; at = at.parentElement) {
            const { backgroundColor, backgroundImage, filter, opacity } = getComputedStyle(at);
            const layer = [backgroundColor, backgroundImage, filter, opacity].join();
            if (layer !== "rgba(0, 0, 0, 0),none,none,1") look.push(layer);
        }
        return [element.parentElement?.className, ...look].join();
    }
    const contrast = axe._audit.checks["color-contrast"];
    const rule = axe._audit.rules.find(({ id }) => id === "color-contrast");
    const [{ evaluate }, { matches }] = [contrast, rule];
    rule.matches = (element, ...rest) => !readable.has(lookOf(element)) && matches(element, ...rest);
    contrast.evaluate = function (element, ...rest) {
        const look = lookOf(element);
        if (readable.has(look)) return true;
        const passes = evaluate.call(this, element, ...rest);
        if (passes && axe.commons.dom.isVisibleOnScreen(element)) readable.add(look);
        return passes;
    };

    const mild = axe._audit.rules.filter((rule) => ["minor", "moderate"].includes(rule.impact));
    const rules = Object.fromEntries(mild.map((rule) => [rule.id, { enabled: false }]));
    const report = await axe.run({ ...options, rules, resultTypes: ["violations"] });
    [contrast.evaluate, rule.matches] = [evaluate, matches];
    return [report.violations.map(({ id }) => id), JSON.stringify([...readable])];
}"""
READABLE_LOOKS = set()  # that have passed in this process

sync_api.expect.set_options(timeout=TIMEOUT_MS)


class Expectation:
    """Playwright's assertions, with a cheaper way to wait in the three most common ones.

    The originals take a snapshot of the whole page after each attempt that finds no element, unless a list is expected.
    """

    def __init__(self, subject, message):
        self._subject = subject
        self._assertions = sync_api.expect(subject, message)

    def __getattr__(self, name):
        return getattr(self._assertions, name)

    def to_be_visible(self, *, visible=True):
        self._subject.wait_for(state="visible" if visible else "hidden", timeout=TIMEOUT_MS)

    def to_have_text(self, expected, **options):
        self._assertions.to_have_text(expected if isinstance(expected, list | tuple) else [expected], **options)

    def to_contain_text(self, expected, **options):
        if not isinstance(expected, list | tuple):
            self._subject.first.wait_for(state="attached", timeout=TIMEOUT_MS)
        self._assertions.to_contain_text(expected, **options)


def expect(subject, message=None):
    """Begin an assertion about a locator or a page, which waits until it holds."""
    return Expectation(subject, message)


@contextlib.contextmanager
def chromium(*options):
    """Chromium without a window, with further options of its command line."""
    with sync_api.sync_playwright() as playwright, launch(playwright.chromium, *options) as browser:
        yield browser


def launch(browser_type, *options):
    """The same for a Playwright that runs already. A thread can have only one."""
    return browser_type.launch(executable_path=shutil.which(CHROMIUM), args=[*OPTIONS, *options])


def new_context(browser, **options):
    """A browser context in which each new tab starts with an empty storage; `options` are those of Playwright."""
    context = browser.new_context(**options)
    context.set_default_timeout(TIMEOUT_MS)
    context.add_init_script(RESET_STORAGE)
    return context


def url(cluster, path="/", **place):
    """A URL of the facade; `place` is what the page shows."""
    query = urlencode({name.removesuffix("_"): value for name, value in place.items()})
    return f"http://{cluster.settings.facade.address}{path}{'?' if query else ''}{query}"


def post(cluster, *messages, query=""):
    """Store a batch; returns the ids."""
    body = json.dumps(messages).encode()
    asked = urllib.request.Request(url(cluster, f"/v1/messages{query}"), body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(asked, timeout=30) as answer:
        return [result.get("id") for result in json.load(answer).get("results", [])]


def post_at(cluster, *messages):
    """Store messages with times of their own, each a pair of a time and an object with `msg`."""
    records = [{**message, "date": time.isoformat()} for time, message in messages]
    return post(cluster, *records, query="?msg_field=msg&time_field=date&results=all")


def get(cluster, message_id):
    """A stored message."""
    with urllib.request.urlopen(url(cluster, f"/v1/messages/{message_id}"), timeout=10) as answer:
        return json.load(answer)


def texts(page):
    """The texts of the messages that are shown."""
    return page.locator(".text")


def line_of(page, text):
    """The line of a message, which can be opened."""
    return page.locator(".what", has_text=text)


def filter_by(page, pair):
    """Open the first line that shows a pair such as `host=a`, and search only for that value."""
    page.locator(".values .value", has_text=pair).first.click()
    page.get_by_role("button", name=f"Only {pair}").click()


def live(page):
    """The button that says whether new messages are shown."""
    return page.locator(".live")


def errors_of(page):
    """A list that collects failed scripts and requests, and violations of the content security policy."""
    errors = []
    page.on("console", lambda line: errors.append(line.text) if line.type == "error" else None)
    page.on("pageerror", lambda error: errors.append(str(error)))
    return errors


def violations(page, *, only=None):
    """The accessibility rules of axe that the page violates seriously; `only` selects rules."""
    if not page.evaluate("'axe' in window"):
        # Unlike `page.evaluate`, this lets Chromium reuse the script that it has compiled for an earlier tab.
        page.context.new_cdp_session(page).send("Runtime.evaluate", {"expression": AXE_SCRIPT + ";undefined"})
    options = {"runOnly": only} if only else {}
    rules, readable = page.evaluate(SERIOUS_VIOLATIONS, [options, json.dumps([*READABLE_LOOKS])])
    READABLE_LOOKS.update(json.loads(readable))
    return rules


def assert_fits(page):
    """Check that a view is not larger than the window."""
    size = "({width: document.documentElement.scrollWidth, height: document.documentElement.scrollHeight})"
    assert page.viewport_size == page.evaluate(size)


def assert_accessible_and_fits(page):
    """Check a view in both colour schemes. It may not be larger than the window."""
    assert [] == violations(page)
    assert_fits(page)
    page.emulate_media(color_scheme="dark")
    assert [] == violations(page, only=["color-contrast", "link-in-text-block"])
    page.emulate_media(color_scheme="light")


# The check for each layout, by its width in pixels. A phone has all the style rules of the middle one.
LAYOUT_CHECKS = {390: assert_accessible_and_fits, 1_000: assert_fits, 1_280: assert_accessible_and_fits}


def search(page, query):
    """Enter a query."""
    page.get_by_role("searchbox").fill(query)
    page.keyboard.press("Enter")


def downloaded(page, kind):
    """The text of a download, NDJSON or CSV."""
    with page.expect_download() as started:
        page.get_by_role("button", name=f"Download {kind}").click()
    return started.value.path().read_bytes().decode("utf-8-sig")
