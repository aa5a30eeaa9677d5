"""Tests of common.ids."""

import time
import uuid

import pytest
import uuid_utils

from common import ids


def test_ids_are_version_7_and_their_order_is_the_order_of_making():
    """A thousand ids made one after the other are strictly increasing canonical UUIDs of version 7."""
    made = [ids.new_id() for _ in range(1_000)]

    assert sorted(set(made)) == made
    assert {7} == {uuid.UUID(one).version for one in made}
    assert made == [str(uuid.UUID(one)) for one in made]


def test_the_time_of_an_id_is_when_it_was_made():
    """It lies between the times before and after."""
    before = time.time_ns() // 1_000_000
    made = ids.new_id()

    assert before <= ids.time_ms(made) <= time.time_ns() // 1_000_000


def test_no_random_bits_let_a_new_id_pass_for_a_records_or_disturb_the_order(monkeypatch):
    counters = [0, 1, 2**17 - 1, 2**17, 2**18 - 1, 2**18, 2**30 - 1]
    drawn = [uuid_utils.UUID(ids.id_at(10**18, counter << 32)) for counter in counters]
    monkeypatch.setattr(uuid_utils, "uuid7", iter(drawn).__next__)

    made = [ids.new_id() for _ in drawn]
    dated = ids.RecordIds().ids_at([10**18], ids.now_ms())

    assert sorted(set(made)) == made
    assert set(dated) == ids.with_record_times(made + dated)


def test_ids_follow_a_clock_that_is_set_back_far():
    """A leap second does not disturb their order."""
    before, hour_ns = ids.new_id(), 3_600 * 10**9
    corrected_ns = time.time_ns() - hour_ns

    assert corrected_ns // 1_000_000 == ids.time_ms(ids.new_id(lambda: corrected_ns))
    assert before < ids.new_id(lambda: time.time_ns() - 10**9)


def test_last_id_is_above_all_ids_of_its_millisecond_and_below_the_next():
    """The last id of a millisecond separates one window of time from the next one."""
    bound = ids.last_id(1_700_000_000_123)

    assert 1_700_000_000_123 == ids.time_ms(bound)
    assert "018bcfe5-687b-7fff-bfff-ffffffffffff" < bound < "018bcfe5-687c-7000-8000-000000000000"


def test_only_the_bounds_around_an_id_name_it():
    message_id = ids.new_id()
    after, before = ids.around(message_id)

    assert ids.only_between(after, before) == message_id
    for wider in ((after, ids.following(before)), (after, ""), ("", before), (after, f"{before}~"), (f"{after}~", "~")):
        assert ids.only_between(*wider) is None, wider


def test_records_of_one_time_sort_by_their_arrival_at_any_facade():
    made = [ids.RecordIds().ids_at([10**18], 10**12 + late_ms)[0] for late_ms in range(0, 10_000, 1_000)]
    assert sorted(made) == made


def test_records_of_one_time_keep_their_order_when_the_clock_steps_back():
    maker = ids.RecordIds()
    made = maker.ids_at([10**18] * 2, 10**12 + 5_000) + maker.ids_at([10**18], 10**12)
    assert sorted(set(made)) == made


@pytest.mark.parametrize("fraction_ns", [0, 1, 244, 245, 500_000, 999_999])
def test_the_first_id_of_a_nanosecond_divides_earlier_from_later_ids(fraction_ns):
    first = ids.first_id_at(10**18 + fraction_ns)
    assert ids.time_ns(ids.previous(first)) < 10**18 + fraction_ns <= ids.time_ns(first)


def test_a_time_after_the_year_9999_is_shown_as_its_end():
    assert "9999-12-31T23:59:59.999Z" == ids.text_of_ms(ids.HIGHEST_MS)


def test_the_lowest_and_the_highest_id_have_no_neighbour_outside():
    assert "" == ids.previous(ids.first_id(0))
    assert "" == ids.following(ids.last_id(ids.HIGHEST_MS))


def test_a_time_beyond_the_range_of_ids_becomes_the_highest_one():
    assert ids.HIGHEST_MS == ids.time_ms(ids.id_at(10**30, 0))


def test_consecutive_ids_go_on_with_a_new_run_when_their_last_digits_are_used_up():
    first, second = ids.first_id(1)[:-3] + "ffe", ids.first_id(2)
    made = ids.consecutive(iter([first, second]).__next__)
    assert [first, ids.following(first), second, ids.following(second)] == [next(made) for _ in range(4)]


def test_the_records_of_a_batch_get_their_own_times_and_lateness():
    """A record from the future is not late, and one that is over 17 minutes late counts as 17."""
    arrival_ns = 10**18
    times_ns = [arrival_ns + 10**9, arrival_ns - 10**9 + 500_000 - 10**6, arrival_ns - 10**13]
    made = ids.RecordIds().ids_at(times_ns, arrival_ns // 10**6)
    assert times_ns == [ids.time_ns(record_id) for record_id in made]
    assert [0, 4, 4_095] == [uuid.UUID(record_id).int >> 50 & 0xFFF for record_id in made]
    assert {7} == {uuid.UUID(record_id).version for record_id in made}


def test_ids_end_alike_unless_their_times_are_too_close_to_tell_them_apart():
    maker = ids.RecordIds()
    times_ns = [10**18, 10**18 + 10**6, 10**18 + 1, 10**18 + 2 * 10**6]
    made = maker.ids_at(times_ns, 10**12) + maker.ids_at([10**18], 10**12)
    assert made[0] < made[2] < made[4]
    assert made[0][18:] == made[1][18:] == made[3][18:]
