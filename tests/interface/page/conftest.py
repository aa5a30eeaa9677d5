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

    with chromium("--renderer-process-limit=1") as browser:  # All tabs of a context share one process.
        yield browser


@pytest.fixture(scope="package")
def shared_context(browser):
    """Keeps the page's files and their compiled scripts from one test to the next."""
    from tests.support.page import new_context  # noqa: PLC0415 (as above)

    with new_context(browser) as context:
        yield context


@pytest.fixture
def private_context(browser):
    """A test uses this fixture if it needs an empty cache, or changes the clock, which belongs to the whole context."""
    from tests.support.page import new_context  # noqa: PLC0415 (as above)

    with new_context(browser) as context:
        yield context


@pytest.fixture
def page(request, shared_context):
    """A tab without cookies and storage of other tests. No pointer to the sources appears while a test runs."""
    if "private_context" in request.fixturenames:
        yield request.getfixturevalue("private_context").new_page()
        return
    if not shared_context.pages:
        shared_context.new_page()  # This empty tab keeps the process alive.
    yield shared_context.new_page()
    for tab in shared_context.pages[1:]:
        tab.close()
    shared_context.clear_cookies()


@pytest.fixture
def strict_page(page):
    """A tab in which no script may fail, and nothing may break the content security policy."""
    from tests.support.page import errors_of  # noqa: PLC0415 (as above)

    errors = errors_of(page)
    yield page
    assert [] == errors
