"""Fixtures for the tests of the archive."""

from functools import partial

import pytest

from tests.unit.nodes.storage.archive.nodes import MemoryNode, Node


@pytest.fixture
def node(tmp_path):
    """Starts nodes that share a bucket; they are closed after the test."""
    started = []

    def start(name, **options):
        started.append(Node(tmp_path, name, **options))
        return started[-1]

    yield start
    for one in started:
        one.close()


@pytest.fixture
def memory_node(tmp_path):
    """Starts nodes that share a bucket, and have their journals in memory."""
    return partial(MemoryNode, tmp_path)
