"""Lists the items that services have sent but Threefold does not store, such as spans, for `GET /v1/sources`."""

from collections import Counter
from typing import Annotated

from msgspec import Meta, Struct

from common import ids
from common.telemetry.metrics import Timing
from common.topics import includes
from facade.api.handler_dependencies import Services
from facade.client.declined_item_counts import DAY_MS, ItemKey
from facade.query import search_params

MAX_ROWS = 1_000


class DeclinedTotal(Struct, frozen=True):
    """The items of one kind that a service has sent, and that were not stored."""

    service: Annotated[str | None, Meta(description="Null if the sender has named none")]
    kind: Annotated[str, Meta(description="Such as `span`, `metric point`, or the type of an item of Sentry's SDKs")]
    count: Annotated[int, Meta(description="Their number on the days (UTC) of the range, within the last week")]
    last_seen: Annotated[str, Meta(description="When the last of them arrived")]


def find_declined(
    services: Services, query: search_params.Query, timing: Timing
) -> tuple[list[DeclinedTotal], list[str]]:
    """Count the items that services have sent but Threefold does not store, such as spans, by service and kind.

    Return these totals, and a note if there were too many to list. Of the user's `query`, only the time range applies,
    and only the topics of the request are counted.
    """
    counts = Counter[ItemKey]()
    last_ms: dict[ItemKey, int] = {}
    for entry in services.client.scheduler.paced(services.declined.entries(timing)):
        if not includes(services.client.topics, entry.topic):
            continue
        for row in entry.rows:
            if _may_be_in_range(row.last_ms, query):
                key = ItemKey(row.service, row.kind)
                counts[key] += row.count
                last_ms[key] = max(row.last_ms, last_ms.get(key, 0))

    totals = [
        DeclinedTotal(key.service or None, key.kind, count, ids.text_of_ms(last_ms[key]))
        for key, count in sorted(counts.most_common(MAX_ROWS))
    ]
    unlisted = len(counts) - len(totals)
    notes = [f"Smaller counts of declined items that are not listed: {unlisted}."] if unlisted else []
    return totals, notes


def _may_be_in_range(last_ms: int, query: search_params.Query) -> bool:
    """Check whether some items of a daily count may lie in the query's range, given the time of the last one.

    Their other times are unknown, so they may lie anywhere between the start of that day (UTC) and `last_ms`.
    """
    day_start_ms = last_ms - last_ms % DAY_MS
    ends_before_range = bool(query.after) and last_ms <= ids.time_ms(query.after)
    starts_after_range = bool(query.before) and day_start_ms >= ids.time_ms(query.before)
    return not ends_before_range and not starts_after_range
