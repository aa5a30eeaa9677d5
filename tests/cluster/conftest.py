"""Fixtures for the tests of data folders."""

import pytest

from tests.support.machine import machines


@pytest.fixture(scope="module")
def new_machine():
    with machines() as made:
        yield made


@pytest.fixture
def machine(new_machine):
    """A Machine. From here to the end of its file, the tests are in the network namespace of the machines."""
    with new_machine() as made:
        yield made
