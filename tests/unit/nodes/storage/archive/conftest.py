"""Fixtures for the tests of the archive."""

import pytest

from tests.unit.nodes.storage.archive.nodes import Node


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
