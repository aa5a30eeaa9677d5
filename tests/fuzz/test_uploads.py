"""Random uploads on every route and in every format."""

import pytest

from tests.fuzz.uploads import failures


@pytest.mark.parametrize("seed", range(2))
def test_every_word_and_number_is_found_and_read_back(seed):
    """Also in damaged and mixed input, unless the sender is told that records are not stored."""
    assert [] == failures(seed)
