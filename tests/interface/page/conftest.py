"""One browser for all tests of the page."""

import pytest

from tests.support.host import running_host


@pytest.fixture(scope="package")
def shared_host(tmp_path_factory):
    """The page's tests search for common words, so they do not share a log with other folders."""
    with running_host(tmp_path_factory.mktemp("page")) as running:
        yield running


@pytest.fixture(scope="package")
def browser():
    from tests.support.page import chromium  # noqa: PLC0415 (`make test` loads this file without Playwright)

    with chromium() as browser:
        yield browser


@pytest.fixture
def page(browser):
    """A tab without cookies and storage of other tests. No pointer to the sources appears while a test runs."""
    with browser.new_context() as context:
        context.set_default_timeout(60_000)  # Clicks get the same timeout as `expect`.
        context.add_init_script('if (origin !== "null") localStorage.setItem("threefold-sources-dismissed", "1")')
        yield context.new_page()


@pytest.fixture
def strict_page(page):
    """A tab in which no script may fail, and nothing may break the content security policy."""
    from tests.support.page import errors_of  # noqa: PLC0415 (as above)

    errors = errors_of(page)
    yield page
    assert [] == errors
