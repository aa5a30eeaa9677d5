"""How many errors a cause needs while other things change too. Each example gives the two periods for that number."""

import pytest

from tests.support.facades.compare_causes import USUAL, causes, failing, period, with_burst


def rates(errors, by_customer, usual=USUAL, **traits):
    """Of 60 messages with the traits, `errors` fail. The other messages fail at the rates of their customers."""

    def rate(record):
        return errors / 60 if traits.items() <= record.items() else by_customer.get(record["customer"], usual)

    return rate


def during_a_general_rise(errors):
    return period(), period(rates(errors, {}, 0.15, customer="a"))


def in_a_new_version_during_a_general_rise(errors):
    return period(), period(rates(errors, {}, 0.15, customer="a", version="3"), versions="13")


def after_a_rate_that_was_always_high(errors):
    return period(failing(0.15, customer="a")), period(failing(errors / 60, customer="a"))


def beside_a_stronger_cause(errors):
    return period(), period(rates(errors, {"h": 0.5}, customer="a"))


def beside_a_stronger_cause_in_the_same_region(errors):
    return period(), period(rates(errors, {"b": 0.5}, customer="a"))


def in_a_small_customer(errors):
    def size(record):
        return 20 if record["customer"] == "a" else 60

    return period(size=size), period(failing(errors / 60, customer="a"), size=size)


def in_a_customer_that_dominates_its_region(errors):
    def size(record):
        return 20 if record["customer"] in "bcd" else 120

    return period(size=size), period(failing(errors / 60, customer="a"), size=size)


def in_a_region_whose_worst_customer_grows_during_a_general_rise(errors):
    def rate(record):
        if record["region"] == "west":
            return 2 * USUAL
        return 0.5 if record["customer"] == "a" else errors / 60

    recent = period(rate, size=lambda record: 240 if record["customer"] == "a" else 60)
    return period(failing(0.25, customer="a")), recent


def among_pods_that_come_and_go(errors):
    def with_pods(generation):
        return lambda record: record | {"pod": record["customer"] + record["version"] + generation}

    earlier = period(lambda record: 0.3 if record["customer"] in "fg" else USUAL, change=with_pods("-old"))
    return earlier * 2, period(failing(errors / 60, pod="a1-new"), change=with_pods("-new"))


def in_one_burst(errors):
    return with_burst(period(), "h", 15), with_burst(period(), "a", 2 * errors)


def with_a_status_that_is_new(errors):
    earlier = period(failing(0.1, customer="a"))
    for record in earlier:
        record["status"] = record["status"].replace("502", "500")
    return earlier, period(failing(errors / 60, customer="a"))


def in_a_pair_whose_values_have_always_failed_more(errors):
    def usual(record):
        return USUAL * (3 if record["customer"] == "a" else 1) * (2 if record["version"] == "2" else 1)

    def rate(record):
        return errors / 60 if (record["customer"], record["version"]) == ("a", "2") else usual(record)

    return period(usual), period(rate)


@pytest.mark.parametrize(
    ("example", "cause", "fewest"),
    [
        (during_a_general_rise, "customer=a", 22),
        (in_a_new_version_during_a_general_rise, "customer=a version=3", 29),
        (after_a_rate_that_was_always_high, "customer=a", 26),
        (beside_a_stronger_cause, "customer=a", 22),
        (beside_a_stronger_cause_in_the_same_region, "customer=a", 22),
        (in_a_small_customer, "customer=a", 17),
        (in_a_customer_that_dominates_its_region, "customer=a", 8),
        (in_a_region_whose_worst_customer_grows_during_a_general_rise, "region=east", 35),
        (among_pods_that_come_and_go, "customer=a version=1", 23),
        (in_one_burst, "customer=a version=1", 30),
        (with_a_status_that_is_new, "customer=a", 15),
        (in_a_pair_whose_values_have_always_failed_more, "customer=a version=2", 43),
    ],
)
def test_a_cause_is_named_as_soon_as_the_other_changes_do_not_explain_it(example, cause, fewest):
    """A change of these limits trades false alarms for missed causes; `tests.bench.findings` measures both."""
    below = causes(*example(fewest - 1))

    assert causes(*example(fewest)) == [*below, cause]
