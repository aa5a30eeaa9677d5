"""Sets up what every request to Loki's read API needs: the topics that it may see, and a deadline.

Loki's *tenants*, which a client names in the header X-Scope-OrgID, are Threefold's topics, in any case.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import falcon

from common.client.progress_deadlines import LONGEST_QUESTION_S
from common.errors import RequestError, ServiceError
from facade.api import topics
from facade.api.query_string import TOPIC, topic_names
from facade.api.write_route_helpers import TENANT_HEADER
from facade.greenlet_scheduler import connection_closed
from facade.loki.handler_dependencies import LokiState
from facade.loki.logql.node_access import LogSource
from facade.loki.parameters import Parameters
from facade.query.handler_dependencies import QueryServices


def for_tenants(services: QueryServices, request: falcon.Request, given: Parameters) -> QueryServices:
    """Return the services narrowed to the topics that the request names. Raises RequestError for unknown ones.

    If both the parameter `topic` and the tenant header are given, both apply. Without declared topics the header is
    ignored, as it is in a push.
    """
    header = request.get_header(TENANT_HEADER) if services.has_topics else None
    tenants = [name.strip() for name in header.lower().split("|")] if header else []
    for names in filter(None, (topic_names({TOPIC: given.all(TOPIC)}), tenants)):
        services = services.within(topics.named_in_body(services, request, dict.fromkeys(names)))
    return services


@contextmanager
def reading(services: QueryServices, request: falcon.Request, *, lists_labels: bool = False) -> Iterator[LogSource]:
    """Wait for a free query slot, and give the `with` block a LogSource for reading the log.

    Its work is cancelled at the deadline, when the client leaves, or when its token is revoked. A request that
    `lists_labels` has its own queue, so that the slow panels of a dashboard do not block its variables.

    Raises:
        RequestError: the deadline has passed.
        UnavailableError: the request has ended for another reason.
    """
    scheduler = services.client.scheduler
    state = services.state(LokiState)
    expired = scheduler.event()  # set at the deadline
    abandoned = scheduler.event()  # set at the deadline, or when the client leaves
    expired.then(abandoned.set)

    def must_end() -> bool:
        return expired.is_set() or bool(request.context.must_end())

    # `closed` is set when the client leaves. A request without such an event uses `abandoned` as a placeholder.
    closed = connection_closed.get() or abandoned
    timer = scheduler.loop.call_later(LONGEST_QUESTION_S, expired.set)
    # Requests to the nodes and the thread for regular expressions stop when `connection_closed` is set. Putting
    # `abandoned` in its place makes them stop at the deadline too.
    token = connection_closed.set(abandoned)
    try:
        with closed.calling(abandoned.set), ExitStack() as held:
            slots = state.label_lists if lists_labels else state.queries
            held.enter_context(slots.reserved(1, must_end))
            yield LogSource(
                services.client,
                request.context.timing,
                must_end,
                state.labels,
                held,
            )
    except ServiceError as error:
        if not expired.is_set():
            raise
        raise RequestError(
            "the query timed out after an hour; choose a shorter time range, or a narrower selector"
        ) from error
    finally:
        timer.cancel()
        connection_closed.reset(token)
