"""The part of `restarts` that CI runs: a revert and a lock-out on one host."""

from tests.systemd import restarts

pytestmark = restarts.pytestmark
first = restarts.first


def test_a_revert_opens_no_port_and_a_lock_out_names_the_edit_that_it_applies(first):
    first.run("threefold invite collector --yes")
    first.check_reverts("threefold invite settings --yes --allow-data-loss")

    old_secrets = first.secrets()
    first.check_reverts("threefold rotate --yes")
    assert not first.secrets() & old_secrets
    first.check_applies("threefold rotate --yes")
