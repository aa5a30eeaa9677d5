"""All tests of this folder ask about one run of the stack."""

import pytest

from tests.stack.staging import running_stack


@pytest.fixture(scope="package")
def stack(tmp_path_factory):
    with running_stack(tmp_path_factory.mktemp("stack")) as running:
        yield running
