"""Which values of groups must be dropped after an erasure."""

from common.ids import last_id
from common.protocol.requests_and_replies import FoundErased
from nodes.alerts.forgetting_erased_values import erased_values
from tests.support.virtual_time import in_virtual_time

ERASED, KEPT, EXPIRED = map(last_id, (1, 2, 3))


class Log:
    """Has erased one message, keeps one, and has lost the others to retention."""

    async def ask(self, request, _reply_type):
        return FoundErased(ids=tuple({ERASED} & {*request.ids}), node="a:1")

    async def messages(self, message_ids, _topics):
        return [each for each in message_ids if each == KEPT]


@in_virtual_time
async def test_a_group_is_dropped_if_one_source_is_erased_and_none_is_left_and_a_quote_with_its_message():
    sources = {
        ("erased",): [ERASED, EXPIRED],
        ("one is left",): [ERASED, KEPT],
        ("only expired",): [EXPIRED],
        (): [ERASED, KEPT],
    }
    values = await erased_values(Log(), [(("r", group), each) for group, ids in sources.items() for each in ids])

    assert {("r", ("erased",))} == values.groups
    assert {"r": {ERASED}} == values.quoted
