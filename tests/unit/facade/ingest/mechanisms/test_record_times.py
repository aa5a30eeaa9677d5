"""Tests of facade.ingest.parsing.record_times: a time means the same alone and in a list."""

import pytest

from facade.ingest.parsing.record_times import ns_of, ns_of_each

S = 1_795_507_200
NS = S * 10**9


@pytest.mark.parametrize(
    "expected",
    [
        {S: NS},
        {S * 10**3: NS},
        {S * 10**6: NS},
        {S: NS, S * 10**3 + 1: NS + 10**6, NS + 1: NS + 1},
        {S + 0.25: NS + 250_000_000},
        {str(NS + 1): NS + 1},
        {str(NS): NS, str(S): NS},
        {"2026-11-24T08:00:00.000000001Z": NS + 1, "2026-11-24T08:00:00.0000001Z": NS + 100},
        {"2026-11-24T09:00:00.00000001+01:00": NS + 10, "2026-11-24T08:00:00Z": NS},
        {"2026-11-24T08:00:00": NS},
        {"2026-11-24T08:00:00Z": NS, "soon": -1, None: 0, "": 0},
        {946_684_799: 946_684_799 * 10**9},
    ],
)
def test_each_time_of_a_list_keeps_its_own_unit_and_all_its_digits(expected):
    assert [*expected.values()] == ns_of_each([*expected])
    assert expected == {time: ns_of(time) for time in expected}


@pytest.mark.parametrize("number", [12.5, 86_400, 20_261_124])
def test_an_uptime_or_a_date_as_a_number_is_unreadable(number):
    assert [-1] == ns_of_each([number])


@pytest.mark.parametrize(
    "given",
    [
        [S + 0.5, 12.5],
        [S + 0.5, S * 1_000 + 0.5],
        [str(NS), "1_795_507_200_00000"],
        [str(NS), "0" * 9 + str(S)],
        ["2026-11-24T08:00:00Z", "1969-12-31T23:59:59Z"],
        ["2026-11-24T08:00:00.123456789Z", "2026-11-24T09:00:00.123456789+01:00"],
        [str(NS), "soon".ljust(19)],
        [str(NS), "0" * 19],
        [10**9, 10**10],
        ["1969-12-31T23:59:59Z"],
        [S, S + 0.5],
    ],
)
def test_a_time_means_the_same_alone_and_in_a_list(given):
    assert [*map(ns_of, given)] == ns_of_each(given)
