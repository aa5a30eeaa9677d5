"""A sample is counted for any group of values."""

from common.query.pipelines.column_types import TIME
from facade.analysis.compare import sampled_messages as sample_module
from facade.analysis.compare.sampled_messages import MessageSample
from facade.analysis.compare.significance import MIN_MATCHES, DimensionValue
from facade.analysis.compare.statistics import MatchCounts

HOST_A, VERSION_2 = DimensionValue("host", "a"), DimensionValue("version", "2")
CELLS = [
    {TIME: ["9", "10", "10"], "host": ["a", "a", "b"], "version": ["2", "1", "2"], "env": ["p"] * 3},
    {TIME: ["10", "11"], "host": ["a", None], "version": ["2", "2"], "env": ["p"] * 2},
    {TIME: ["1"], "host": ["b"], "version": ["1"], "env": ["p"]},
    {TIME: ["1", "2"], "host": ["a", "a"], "version": ["1", "1"], "env": ["p"] * 2},
]


def test_a_group_has_the_messages_with_all_its_values():
    sample = MessageSample(CELLS)
    assert sample.counts((HOST_A,)) == MatchCounts(matches=2, others=1, earlier_others=2)
    assert sample.counts((HOST_A, VERSION_2)) == MatchCounts(matches=1, others=1)
    assert list(sample.counts_without([(HOST_A,)], [(VERSION_2,)])) == [MatchCounts(matches=1, earlier_others=2)]


def test_neither_a_constant_field_nor_an_absent_value_is_a_candidate():
    fields = MessageSample(CELLS).fields
    assert fields.keys() == {"host", "version"}
    assert fields["host"].values.keys() == {"a", "b"}


def test_a_series_has_every_step_of_the_sample_in_the_order_of_time():
    series = MessageSample(CELLS).series((HOST_A,))
    assert series.recent == [(1, 0), (1, 1), (0, 0)]
    assert series.earlier == [(0, 1), (0, 1)]


def test_of_many_values_only_those_with_enough_matches_in_either_period_are_counted(monkeypatch):
    monkeypatch.setattr(sample_module, "LOW_CARDINALITY", 2)
    users = [["now"] * MIN_MATCHES + ["rare"], ["other"] * MIN_MATCHES, ["before"] * MIN_MATCHES, []]

    field = MessageSample([{TIME: ["1"] * len(cell), "user": cell} for cell in users]).fields["user"]

    assert field.values.keys() == {"now", "before"}
    assert field.size == 4


def test_groups_with_the_same_messages_are_counted_once():
    cells = [cell | {"ip": [host and f"ip of {host}" for host in cell["host"]]} for cell in CELLS]
    sample = MessageSample(cells)

    of_host = sample.strata((HOST_A,), "version")

    assert sample.strata((DimensionValue("ip", "ip of a"),), "version") is of_host
    assert of_host == {"2": MatchCounts(matches=1, others=1), "1": MatchCounts(matches=1, earlier_others=2)}
    assert sample.strata((DimensionValue("ip", "ip of b"),), "version") == {
        "2": MatchCounts(matches=1),
        "1": MatchCounts(earlier_matches=1),
    }
