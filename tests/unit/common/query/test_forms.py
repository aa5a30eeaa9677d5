"""Tests of common.query.values.masking_for_patterns: the form of a text has none of its values."""

import pytest

from common.query.values import masking_for_patterns


@pytest.mark.parametrize(
    ("text", "form"),
    [
        ("Took 12 ms on web-1", "took 0 ms on 0"),
        ("get https://shop.example/cart now", "get 0 now"),
        (r"open C:\Users\ann now", "open 0 now"),
        ("open /var/log/app now", "open 0 now"),
        ("mail to ann@shop now", "mail to 0 now"),
        ("resolve shop.com now", "resolve 0 now"),
        ("saved report.pdf now", "saved 0 now"),
        ("dial db.main:5432 now", "dial 0 now"),
        ("link aa:bb:cc:12:34:56 up", "link 0 up"),
        ("took <1 ms", "took 0 ms"),
        ("sent 2048 bytes (2 KB)", "sent 0 bytes"),
        ("ids 1, 2, 3 gone", "ids 0 gone"),
        ("\x1b[31mstop\x1b[0m   now", "stop now"),
        ("stop\n\tat one\n\tat two", "stop"),
    ],
)
def test_values_are_masked(text, form):
    assert masking_for_patterns.form_of(text) == form


def test_the_first_field_with_an_error_counts():
    assert masking_for_patterns.error_of({"exception.message": "third", "err": "second", "error": "first"}) == "first"


@pytest.mark.parametrize(
    ("error", "form"), [("timeout", "call failed: timeout"), ("failed", "call failed"), ("<nil>", "call failed")]
)
def test_an_error_is_added_to_a_form_only_if_it_says_more(error, form):
    assert masking_for_patterns.with_error("call failed", error) == form


def test_a_mark_for_a_word_fits_exactly_one_word():
    template = masking_for_patterns.parsed("User <*> took <#>")
    assert masking_for_patterns.fits("user ann took 0", template)
    assert not masking_for_patterns.fits("user ann lee took 0", template)
    assert not masking_for_patterns.fits("user ann took 0 more", template)
    assert masking_for_patterns.spelled(template) == "user <*> took <#>"


def test_a_pattern_is_shown_with_the_spelling_of_its_example():
    text = "Got Http2Error after 12 MS"
    assert masking_for_patterns.shown(masking_for_patterns.form_of(text), text) == "Got Http2Error after <*> MS"


@pytest.mark.parametrize(
    ("template", "example", "shown"),
    [("user 1 left", "İİ User ann LEFT", "user <*> left"), ("up 0 up", "Up 1 UP 0 x", "Up <*> UP")],
)
def test_the_words_of_a_pattern_are_never_taken_from_a_wrong_place_of_its_example(template, example, shown):
    assert masking_for_patterns.shown(template, example) == shown
