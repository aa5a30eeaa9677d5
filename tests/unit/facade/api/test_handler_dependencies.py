"""Tests of facade.api.handler_dependencies: a handler reaches only the topics of its request."""

from dataclasses import fields
from unittest.mock import Mock

import pytest

from facade.feature_wiring import AllServices


@pytest.mark.parametrize("topics", [("audit",), ("",), ()])
def test_both_reads_and_live_messages_are_narrowed_to_the_topics(topics):
    """An empty limit allows no topic. Only None stands for all."""
    services = AllServices(**{field.name: Mock() for field in fields(AllServices)})
    narrowed = services.within(topics)

    services.client.within.assert_called_once_with(topics)
    services.subscriptions.within.assert_called_once_with(topics)
    assert services.client.within.return_value is narrowed.client
    assert services.subscriptions.within.return_value is narrowed.subscriptions
