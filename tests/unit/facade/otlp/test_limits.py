"""The limits on one record of OTLP."""

from itertools import chain

import pytest

from common.errors import TooLargeError
from facade.compression_and_charsets import PROTOBUF
from facade.ingest import json_decoding
from facade.ingest.json_decoding import LENIENT
from facade.ingest.protocols import protobuf
from facade.otlp import decoding as otlp
from tests.support.ingest import field, otlp_record, otlp_request


def test_the_values_of_a_record_are_limited_and_not_its_text(monkeypatch):
    """A long text is truncated later."""
    for module in (json_decoding, protobuf):
        monkeypatch.setattr(module, "VALUES", 100)
        monkeypatch.setattr(module, "SAFE_BYTES", 200)
    text = "[1,2]," * 110
    wide, long = chain.from_iterable(LENIENT.lines(f'{{"a":[{text}0]}}\n{{"a":"{text}"}}'.encode()))

    assert "a record is over the limit of 100000 values" == str(wide)
    assert {"a": text} == long
    assert [text] == [record.text for record in otlp.parse(PROTOBUF, otlp_request({}, otlp_record(text)))]
    with pytest.raises(TooLargeError, match="100000 values"):
        list(otlp.parse(PROTOBUF, otlp_request({}, field(2, field(6, b"") * 110))))
