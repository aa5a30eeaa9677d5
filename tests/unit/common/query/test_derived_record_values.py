"""The environment, release, status, user and trace id come from the usual fields, and from no lookalike."""

import re

import pytest

from common.errors import QueryError
from common.query.error_tracking import http_requests
from common.query.records.derived_record_values import FIELDS, STATUS, value_of
from common.query.syntax.parser import parse
from tests.support.derived_values import EXAMPLES
from tests.tools import reference


def test_each_record_has_its_value():
    for spelling, fields, expected in EXAMPLES:
        assert value_of(spelling, fields) == expected, fields


def test_a_request_has_the_status_of_its_kind():
    for name in FIELDS[STATUS]:
        fields = {"method": "GET", "path": "/", name: 503}
        assert value_of(STATUS, fields) == http_requests.request_in(fields).status == "503"


def test_the_manual_has_the_current_fields():
    assert reference.derived_values() == reference.DERIVED_VALUES.read_text(), "run `make docs`"


@pytest.mark.parametrize(
    "term",
    ["@record(user)=7", "@record(status)>=500", "@record(release)!=1", "@record(trace)~a", "@record(environment)=x"],
)
def test_it_is_a_filter_also_without_spaces_around_the_operator(term):
    assert parse(re.sub("[=!>~]+", r" \g<0> ", term)) == parse(term) != parse(f'"{term}"')


def test_an_unknown_name_is_explained():
    with pytest.raises(QueryError, match=r"@record\(environment\)"):
        parse("@record(env) = prod")
