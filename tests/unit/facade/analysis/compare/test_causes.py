"""What a comparison names in small examples without any randomness: eight customers in two regions."""

import pytest

from facade.analysis.compare import ranking
from facade.analysis.compare.significance import Against, DimensionValue, ExpectedRise, FindingKind
from facade.analysis.compare.statistics import MatchCounts
from tests.support.facades.compare_causes import CUSTOMERS, USUAL, causes, failing, period, with_burst
from tests.support.traffic import findings


def upgraded(record):
    """One customer has replaced one of its versions."""
    return record | {"version": "3"} if (record["customer"], record["version"]) == ("a", "2") else record


def with_text(record):
    return record | {"@pattern": "quota" if record["customer"] == "a" else "served"}


def test_a_customer_is_named_without_its_region_and_before_the_symptom():
    cause, symptom = findings(period(), period(failing(0.7, customer="a")))

    assert cause.group == (("customer", "a"),)
    assert cause.kind is FindingKind.RISEN
    assert symptom.group == (("status", "502"),)


def test_a_region_is_named_without_its_customers():
    assert causes(period(), period(failing(0.4, region="east"))) == ["region=east"]


def test_two_independent_causes_are_both_named_and_the_stronger_one_first():
    recent = period(lambda record: {"a": 0.6, "h": 0.9}.get(record["customer"], USUAL))

    assert causes(period(), recent) == ["customer=h", "customer=a"]


def test_two_names_for_the_same_messages_are_one_finding():
    def with_id(record):
        return record | {"id": record["customer"].upper()}

    cause, _symptom = findings(period(change=with_id), period(failing(0.7, customer="a"), change=with_id))

    assert cause.group == (("customer", "a"),)
    assert cause.aliases == ((("id", "A"),),)


def test_a_pair_is_named_if_only_its_messages_fail():
    assert causes(period(), period(failing(0.9, customer="a", version="2"))) == ["customer=a version=2"]


def test_nothing_is_named_if_all_rates_rise_alike():
    def uneven(factor):
        return lambda record: factor * USUAL * (3 if record["customer"] == "a" else 1)

    assert causes(period(uneven(1)), period(uneven(4))) == []


def test_a_customer_that_has_always_failed_is_named_only_without_the_time_before():
    records = period(failing(0.4, customer="a"))

    assert causes(records, records) == []
    assert causes([], records, Against.OTHERS) == ["customer=a"]


def test_a_region_is_not_blamed_when_its_most_failing_customer_grows():
    rate = failing(0.4, customer="a")
    recent = period(rate, size=lambda record: 1_000 if record["customer"] == "a" else 120)

    assert findings(period(rate, size=lambda _: 120), recent) == []


def test_a_new_version_that_fails_everywhere_is_named_alone():
    cause, _symptom = findings(period(), period(failing(0.3, version="3"), versions="13"))

    assert cause.group == (("version", "3"),)
    assert cause.kind is FindingKind.NEW


def test_a_new_version_that_fails_for_one_customer_is_named_with_it():
    recent = period(failing(0.9, customer="a", version="3"), versions="13")

    assert causes(period(), recent) == ["customer=a version=3"]


def test_a_new_version_that_only_one_customer_has_is_named_with_it():
    assert causes(period(), period(failing(0.45, version="3"), change=upgraded)) == ["customer=a version=3"]


def test_a_restarted_pod_inherits_the_rate_of_its_customer():
    def with_pods(generation):
        return period(
            failing(0.4, customer="a"), change=lambda record: record | {"pod": record["customer"] + generation}
        )

    assert causes(with_pods("-old"), with_pods("-new")) == []


def test_errors_in_one_burst_are_no_cause_where_bursts_are_usual():
    assert causes(with_burst(period(), "h", 60), with_burst(period(), "a", 60)) == []


def test_without_a_query_the_value_whose_share_has_grown_is_named():
    recent = period(size=lambda record: 300 if record["customer"] == "a" else 60)

    first, *_ = findings(period(), recent, Against.BEFORE)

    assert first.group == (("customer", "a"),)
    assert first.kind is FindingKind.GROWN


@pytest.mark.parametrize(
    ("traits", "traffic", "against", "fewest"),
    [
        ({"customer": "a"}, {}, Against.BOTH, 10),
        ({"region": "east"}, {}, Against.BOTH, 8),
        ({"customer": "a", "version": "2"}, {}, Against.BOTH, 12),
        ({"version": "3"}, {"versions": "13"}, Against.BOTH, 6),
        ({"customer": "a", "version": "3"}, {"versions": "13"}, Against.BOTH, 11),
        ({"customer": "a", "version": "3"}, {"change": upgraded}, Against.BOTH, 9),
        ({"customer": "a"}, {}, Against.OTHERS, 9),
        ({"customer": "a", "version": "2"}, {}, Against.OTHERS, 13),
    ],
)
def test_a_cause_is_named_as_soon_as_chance_does_not_explain_it(traits, traffic, against, fewest):
    """Three of 60 messages usually fail. A change of these limits trades false alarms for missed causes."""
    earlier = period()

    def named(errors):
        return causes(earlier, period(failing(errors / 60, **traits), **traffic), against)

    assert named(fewest - 1) == []
    assert named(fewest) == [" ".join(map("=".join, traits.items()))]


def test_no_field_crowds_out_the_others_and_the_strongest_values_stay(monkeypatch):
    monkeypatch.setattr(ranking, "CANDIDATES_OF_FIELD", 1)
    recent = period(lambda record: {"a": 0.6, "h": 0.9}.get(record["customer"], USUAL))

    named = causes(period(), recent)

    assert named[0] == "customer=h"
    assert "customer=a" not in named


def test_a_candidate_loses_support_with_its_score_but_gains_none():
    candidate = ranking.Candidate(
        (DimensionValue("a", "b"),), FindingKind.RISEN, MatchCounts(), ExpectedRise(), 40, 1, support=10
    )

    candidate.rescore(20)
    assert candidate.evidence == 25
    candidate.rescore(80)
    assert candidate.evidence == 85


def test_the_text_of_the_errors_describes_them_but_is_no_cause():
    recent = period(failing(0.4, customer="a"), change=with_text)

    assert causes(period(change=with_text), recent) == ["customer=a"]


def test_without_a_query_a_grown_pattern_is_named_and_so_is_each_value_that_has_grown_with_it():
    recent = period(size=lambda record: 300 if record["customer"] == "a" else 60, change=with_text)

    customer, region = findings(period(change=with_text), recent, Against.BEFORE)

    assert customer.group == (("customer", "a"),)
    assert customer.aliases == ((("@pattern", "quota"),),)
    assert region.group == (("region", "east"),)


def test_a_value_is_not_named_if_all_values_of_its_field_vary_as_much():
    rates = dict(zip(CUSTOMERS, [0.05, 0.5, 0.15, 0.35, 0.4, 0.1, 0.45, 0.2], strict=True))
    later = dict(zip(CUSTOMERS, [0.35, 0.1, 0.45, 0.05, 0.1, 0.4, 0.15, 0.5], strict=True))

    def varying(by_customer):
        return [record | {"status": ""} for record in period(lambda record: by_customer[record["customer"]])]

    assert causes(varying(rates), varying(later)) == []
