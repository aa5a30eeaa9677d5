"""Which stored field gives a label of Loki's API."""

import pytest

from common.protocol.log_message import canonical
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.message_matching import DecodedMessage
from common.query.labels.loki_labels import (
    Label,
    extracted_name,
    is_in_line,
    label_name,
    label_of,
    labels_of,
    may_read_text,
)
from common.query.values.text_normalisation import HOST_NOTE, LAYOUT, SERVICE_NAME_NOTE

FIELDS = ["job", "k8s.pod", "k8s-pod", "k8s_pod", "resource.app", HOST_NOTE, SERVICE_NAME_NOTE]


@pytest.mark.parametrize(
    ("label", "sources"),
    [
        (Label("k8s_pod"), ["k8s_pod", "k8s-pod", "k8s.pod"]),
        (Label("job", or_label="app", or_text="line"), ["job", "resource.app", Builtin.TEXT]),
        (Label("service_name"), [SERVICE_NAME_NOTE, "resource.app", "job"]),
        (Label("detected_level"), [Builtin.LEVEL]),
        (Label("threefold_host"), []),
    ],
)
def test_the_sources_of_a_label_begin_with_the_best(label, sources):
    assert label.sources(FIELDS) == sources


def test_a_message_has_a_label_for_each_field_with_a_value_except_for_notes():
    fields = {"a.b": "other", "a_b": "exact", "c.d": 1, "c_d": "", "job": "cron", "app": "shop", HOST_NOTE: "-"}
    own = {"a_b": "exact", "c_d": "1", "job": "cron", "app": "shop"}
    assert labels_of(fields, "warn") == own | {"service_name": "shop", "detected_level": "warn"}


def test_every_message_has_a_service_and_a_level():
    assert labels_of({}, "") == {"service_name": "unknown_service", "detected_level": "unknown"}


def test_a_note_overrules_the_service_that_a_line_has_given():
    assert labels_of({"service_name": "line", SERVICE_NAME_NOTE: "noted"}, "")["service_name"] == "noted"


@pytest.mark.parametrize(
    ("field", "name"), [("resource.k8s.pod", "k8s_pod"), ("resource.", "resource_"), ("2x", "_2x")]
)
def test_every_field_has_a_valid_name_as_a_label(field, name):
    assert label_name(field) == name


def test_a_subject_stands_for_its_label():
    label = Label("a", "b", "json", "reading")
    assert label_of(label.subject) == label
    assert extracted_name(label.subject) == "a"
    assert may_read_text(label.subject)
    assert not may_read_text(Label("a").subject)


def test_the_fields_of_a_stream_or_a_resource_are_not_in_the_line():
    assert [name for name in ("a.b", "resource.c", "d") if is_in_line(name, ["a_b"])] == ["d"]


@pytest.mark.parametrize(
    ("label", "text", "value"),
    [
        (Label("a", "b", "line"), "text", "1"),
        (Label("none", "b", "line"), "text", "2"),
        (Label("none"), "text", None),
        (Label("none", or_text="line"), '{"msg":"inner"}', '{"msg":"inner"}'),
        (Label("none", or_text="json"), '{"msg":"inner"}', "inner"),
        (Label("none", or_text="json"), "level=info msg=inner", "level=info msg=inner"),
        (Label("none", or_text="logfmt"), "level=info msg=inner", "inner"),
    ],
)
def test_a_label_falls_back_to_another_label_and_then_to_the_text(label, text, value):
    message = DecodedMessage(text, canonical({"a": 1, "b": 2, LAYOUT: ";;$t"}))
    assert message.values_of(label.subject).get(label.subject) == value
