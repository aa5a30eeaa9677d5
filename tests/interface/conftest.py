"""Real hosts. A start costs 0.7 s of CPU time, and an idle host 2 % of a core."""

import pytest

from tests.support.clusters import restore
from tests.support.host import running_host


@pytest.fixture(scope="package")
def shared_host(tmp_path_factory):
    with running_host(tmp_path_factory.mktemp("shared")) as running:
        yield running


@pytest.fixture
def host(shared_host):
    """A host with messages of other tests. Processes that a test ends are started again after it."""
    yield shared_host
    restore(shared_host)


@pytest.fixture(scope="module")
def module_host(tmp_path_factory):
    """An empty host for a file whose tests ask about the whole log."""
    with running_host(tmp_path_factory.mktemp("module")) as running:
        yield running
