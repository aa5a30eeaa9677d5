"""Tests that the code has everything that tests/tools/surface.txt promises."""

import pytest

from tests.support.versions import newest_changes
from tests.tools import surface

PROMISED = surface.listed(surface.FILE.read_text())


@pytest.fixture(scope="module")
def present():
    """The surface of the code."""
    return surface.present()


def test_no_name_of_the_manual_disappears_without_a_line_in_the_changelog(present):
    """That holds for routes, properties, commands, options, keys, metrics and Python's names."""
    assert present.keys() == {heading for heading, names in PROMISED.items() if names}
    assert [] == surface.missing(PROMISED, present, newest_changes())


@pytest.mark.parametrize(
    ("changes", "missing"),
    [
        ("`read --all` and `Client.get` are gone.", []),
        ("`read --all-topics` and `Client.get_all` are gone.", ["threefold read --all", "threefold.Client.get()"]),
        ("`--all` is gone, but Client.get is not.", ["threefold.Client.get()"]),
    ],
)
def test_the_changelog_must_have_the_whole_name(changes, missing):
    promised = {"Commands": {"threefold read": ["--all", "--limit"]}, "Python": {"threefold.Client.get()": []}}
    found = {"Commands": {"threefold read": ["--limit"]}, "Python": {}}

    assert missing == surface.missing(promised, found, changes)


def test_a_method_that_takes_fields_gains_no_keyword(present):
    """A program that passes a field of that name would get other results."""
    assert surface.FIELDS in PROMISED["Python"]["threefold.Client.read()"]
    assert [] == surface.shadowing(PROMISED, present)
