"""Tests of common.rpc.sockets while an event loop stands still, and libzmq's queues fill."""

import pytest

from tests.support.processes import run_program


@pytest.mark.slow
@pytest.mark.parametrize("side", ["server", "client"])
def test_a_process_survives_a_peer_that_sends_much_and_dies(side):
    """It is not aborted by libzmq, and exchanges messages again afterwards."""
    ended = run_program("tests.support.standstills", side)

    assert 0 == ended.returncode, ended.stderr
