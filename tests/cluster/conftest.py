"""Fixtures: a cluster for one test, and machines for the tests of data folders."""

import pytest

from tests.support.clusters import running_cluster, wait_for_all_nodes
from tests.support.machine import machines


@pytest.fixture
def own_cluster(tmp_path_factory):
    """A new embedded cluster of forks. It is cheaper than a shared one if a test restarts nodes or stores much."""
    with running_cluster(tmp_path_factory.mktemp("own"), engine="embedded") as cluster:
        wait_for_all_nodes(cluster)
        yield cluster


@pytest.fixture(scope="module")
def new_machine():
    with machines() as made:
        yield made


@pytest.fixture
def machine(new_machine):
    """A Machine. From here to the end of its file, the tests are in the network namespace of the machines."""
    with new_machine() as made:
        yield made
