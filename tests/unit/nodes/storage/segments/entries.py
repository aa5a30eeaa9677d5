"""Entries of the catalog without files, for the code that only plans."""

from common import ids
from nodes.storage.segments.catalog import HISTORY, IN_SET, Segment, suffix_of
from tests.unit.nodes.storage.segments.journals import BEGIN_S


def id_of(second):
    return ids.first_id(1_000 * (BEGIN_S + second))


def entry(first_s, last_s, messages=100, *, topic="", run_set="", **attributes):
    """A file whose messages lie between two seconds, and take 10 bytes each."""
    in_set = IN_SET + run_set if run_set else ""
    return Segment(
        name=f"{first_s}_{last_s}_{messages}{in_set}-hash{suffix_of(topic)}",
        size_bytes=10 * messages,
        footer_crc=0,
        length=messages,
        content_bytes=10 * messages,
        first_id=id_of(first_s),
        last_id=id_of(last_s),
        first_arrival=0,
        last_arrival=0,
        first_key="",
        last_key="",
        keyed=0,
        last_key_ms=0,
        messages=messages,
    )._replace(**attributes)


def neighbours(*sizes, begin_s=0):
    """Files with these numbers of messages, each in ten seconds of its own."""
    return [entry(begin_s + 10 * index, begin_s + 10 * index + 9, size) for index, size in enumerate(sizes)]


def as_object(segment):
    """The entry of the same segment in the bucket."""
    return segment._replace(name=f"{HISTORY}/{segment.name}")
