"""Fixtures of the page's tests."""

import pytest


@pytest.fixture(scope="module")
def browser():
    """Chromium, for all tests of a file."""
    from tests.support.page import chromium  # noqa: PLC0415 (`make test` runs other files here without Playwright)

    with chromium() as browser:
        yield browser


@pytest.fixture
def page(browser):
    """A tab without cookies and storage of other tests."""
    with browser.new_context() as context:
        yield context.new_page()


@pytest.fixture
def strict_page(page):
    """A tab in which no script may fail, and nothing may break the content security policy."""
    wrong = []
    page.on("console", lambda line: wrong.append(line.text) if line.type == "error" else None)
    page.on("pageerror", lambda error: wrong.append(str(error)))
    yield page
    assert [] == wrong
