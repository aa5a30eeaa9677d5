"""A trace has the same kind however its line breaks are written."""

import pytest

from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.query.error_tracking.root_cause_exception import root_cause


def as_apache(text):
    return text.replace("\\", "\\\\").replace("\n", "\\n").replace("\t", "\\t")


def twice(text):
    return as_apache(as_apache(text))


def as_rsyslog(text):
    return text.replace("\n", "#012").replace("\t", "#011")


@pytest.mark.parametrize("escape", [as_apache, twice, as_rsyslog])
@pytest.mark.parametrize("language", LANGUAGES)
def test_an_escaped_trace_has_its_usual_kind(language, escape):
    for example in LANGUAGES[language].examples:
        if "\n" in example.text:
            assert root_cause(example.text, {}).kind == root_cause(escape(example.text), {}).kind, example.text


def test_other_backslashes_are_no_line_breaks():
    text = r"PHP Fatal error:  Uncaught App\news\Gone: no page in C:\nginx\new\tax.php:4"

    assert root_cause(text, {}).kind.startswith(r"App\news\Gone at tax.php")
