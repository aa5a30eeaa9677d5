"""The exceptions of a stored event can be read without the adapter that has received it."""

from facade.error_tracking.stored_events.chains_and_frames import chain_of, type_of
from facade.error_tracking.stored_events.exception_validation import valid_exceptions


def test_the_chain_has_the_causes_but_not_a_suppressed_or_an_invalid_exception():
    sent = [
        {"type": "IOException", "module": "java.io"},
        {"type": "CloseError", "mechanism": {"type": "suppressed"}},
        {"type": ["not a text"]},
        {"type": "CartError", "module": "shop"},
    ]

    chain = chain_of(valid_exceptions(sent), "java")

    assert ["java.io.IOException", "shop.CartError"] == [type_of("java", exception) for exception in chain]
