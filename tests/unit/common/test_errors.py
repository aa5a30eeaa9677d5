"""Tests of common.errors: the tree of errors, and the facts that they carry."""

import re

import pytest

from common import errors
from common.errors import (
    DisconnectedError,
    FailedError,
    RefusedError,
    ThreefoldError,
    TimedOutError,
    UnreachableError,
)
from common.protocol.requests_and_replies import Code
from nodes.storage.db.connections import UnusableError
from nodes.storage.log.writer import ChangedError
from scripts.shared.client_calls import ApiError

INDENT = 4  # columns for each level of the drawn tree


def drawn_parents():
    """Each error in the tree at the top of the module, except its root, and the error above it."""
    path = []
    for line in str(errors.__doc__).splitlines():
        if found := re.match(r"([│├└─ ]*)(\w+Error)\b", line):
            del path[len(found[1]) // INDENT :]
            if path:
                yield found[2], path[-1]
            path.append(found[2])


def test_the_drawn_tree_is_that_of_the_classes():
    """The tree at the top of the module has every error, each below the class that it extends."""
    classes = [one for one in vars(errors).values() if isinstance(one, type) and ThreefoldError in one.__mro__[1:]]
    elsewhere = (UnusableError, ChangedError, ApiError)

    assert {one.__name__: one.__base__.__name__ for one in (*classes, *elsewhere) if one.__base__} == dict(
        drawn_parents()
    )


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (UnreachableError("a:1", "no connection"), "unreachable"),
        (TimedOutError("a:1", "no reply in 1 s"), "timedout"),
        (DisconnectedError("a:1", "the connection was closed"), "disconnected"),
        (FailedError("a:1", "failed: a full disk"), "failed"),
        (RefusedError("a:1", "behind: 3 records", Code.BEHIND), "behind"),
        (RefusedError("a:1", "starting: not yet", Code.STARTING), "starting"),
    ],
)
def test_a_failed_attempt_has_a_kind_for_metrics(error, kind):
    """It is the name of the error, or the code of a refusal; never the text, which would make labels without end."""
    assert kind == error.kind
