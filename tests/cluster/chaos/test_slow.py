"""The shortest trials of `make slowness`."""

import pytest

from scripts.launcher.background_processes import ROOT
from tests.chaos.slow import flush, mixed
from tests.chaos.slow.clients import Ledger
from tests.chaos.slow.figures import Options, Result
from tests.chaos.slow.hosts import Site

pytestmark = pytest.mark.needs("cc")


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path, [ROOT] * 3) as made:
        yield made


@pytest.mark.alone
def test_equally_slow_disks_keep_three_copies(site):
    """With flushes of 2 s, the nodes do not keep fencing each other, and no post is refused."""
    result = Result()
    flush.run(site, Options(seconds=20, flush_s=2), result)

    assert result.figures["fences"] <= 1  # a busy machine may fence a node at any moment
    assert result.figures["slow_requests"] > 0
    for name in ("refused", "lost", "doubled"):
        assert 0 == result.figures[name], str(result)


def test_a_repeated_batch_gets_its_first_ids_also_from_the_last_host(site):
    """The repeats arrive through all hosts while the first attempt is being committed, and again after two kills."""
    site.start(with_slow_disks=True)
    ledger, batches, result = Ledger(), [], Result()
    assert 0 == mixed.repeat_batches(site, ledger, batches)
    site.wait_until_in_sync()  # a busy machine may have fenced a node
    site.kill_all_but_one()
    assert 0 == mixed.repeat_batches(site, ledger, batches)
    ledger.audit(site, result)

    assert [] == result.misses, str(result)
    assert sum(map(len, batches)) == len(ledger.ids)
