"""The members answer the request with which Hazelcast's Management Center fills its charts."""

import struct
import zlib

from hazelcast.protocol.builtin import FixSizedTypesCodec
from hazelcast.protocol.client_message import REQUEST_HEADER_SIZE, OutboundMessage, create_initial_buffer

from tests.support.stock_client import stock_map, wait_for_members
from tests.support.waiting import eventually

READ_METRICS = 0x200100  # MC.ReadMetrics in Hazelcast's client protocol: a member's UUID, and a sequence number
UUID_BYTES, SEQUENCE_BYTES = 17, 8
END_OF_MAP_NAME = "ges-map".encode("utf-16-be")  # A name leaves out the start that it shares with the one before it.


def names_in_newest_metrics(proxy, member):
    """The dictionary of names in a member's newest metrics. It follows their version and its compressed size."""
    buffer = create_initial_buffer(REQUEST_HEADER_SIZE + UUID_BYTES + SEQUENCE_BYTES, READ_METRICS, True)
    FixSizedTypesCodec.encode_uuid(buffer, REQUEST_HEADER_SIZE, member)

    def first_blob(response):
        response.next_frame()  # the next sequence number
        response.next_frame()  # the start of the list
        return bytes(response.next_frame().buf)

    blob = proxy._invoke_on_target(OutboundMessage(buffer, True), member, first_blob).result()
    return zlib.decompress(blob[6 : 6 + struct.unpack_from(">i", blob, 2)[0]]) if blob else b""


def test_each_member_publishes_the_metrics_of_the_map(cluster):
    wait_for_members(cluster, 3)
    with stock_map(cluster) as the_map:
        proxy = the_map._wrapped
        members = {proxy._partition_service.get_partition_owner(number) for number in range(31)}
        assert 3 == len(members)
        for member in members:
            eventually(lambda member=member: END_OF_MAP_NAME in names_in_newest_metrics(proxy, member))
