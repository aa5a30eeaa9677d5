"""What a facade does only because release 0.4.0 may run beside it, or after it. Delete it with that support."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from common.cluster.settings import FILTERED, NOT_SET, UNDECLARED, Difference
from common.config import TopicSettings
from common.errors import RequestError
from common.protocol.admin import AbsentHost, TopicReport
from common.protocol.alerts import AlertReport, InspectAlerts
from common.protocol.codec import Reply, Request
from common.protocol.messages import Code, Count, Erased, Failure
from common.protocol.search import TOO_LONG, TREE_CHARACTERS, Search, decoded_tree, rewritten, staged_of
from common.protocol.summaries import SentSummary
from common.query import membership
from common.query.plan import StagedQuery
from common.query.reducers.summaries import Summary
from common.query.sources import SUBJECTS
from common.query.tree import EVERYTHING, And, Builtin, Condition, Contains, Or
from common.rpc.client import Transport

EXACT_NUMBERS = 1_000  # a node of 0.4.0 merges close numbers in a group that has more


def call(transport: Transport, address: str, request: Request, timeout_s: float) -> Reply:
    """Send a request. A node of 0.4.0 refuses `Count.final`, which only saves work, so it is then asked without."""
    reply = transport.call(address, request, timeout_s=timeout_s)
    is_refused = isinstance(reply, Failure) and reply.code is Code.INVALID and not reply.cause
    if is_refused and isinstance(request, Count) and request.final:
        return transport.call(address, replace(request, final=None), timeout_s=timeout_s)
    return reply


def add_summary(sent: SentSummary, summary: Summary) -> None:
    """`sent.add_to` for a reply without `caveats`. A node of 0.4.0 adds floats, and does not say what is inexact."""
    if not sent.numbers:
        sent.add_to(summary)
        return
    sent._replace(numbers=()).add_to(summary)
    counts = Counter[str]()  # how many numbers each group has
    for part in sent.numbers:
        counts[part.value] += sum(part.weights)
    for part in sent.numbers:
        numbers = summary.numbers[part.value]
        if counts[part.value] > EXACT_NUMBERS:
            # The node has merged close numbers. Unless all are whole, its sum may also have been rounded.
            numbers.add(part.total, part.lowest, part.points, part.weights)
            numbers.has_close_points = True
            if not all(map(float.is_integer, (part.total, *part.points))):
                numbers.total.long_numbers += 1
        else:  # it has sent every number, so they can be added exactly
            numbers.add(0.0, part.lowest, part.points, part.weights)
            for point, weight in zip(part.points, part.weights, strict=True):
                for _ in range(weight):
                    numbers.total.add(point, 0)


def with_whole_history(request: InspectAlerts) -> InspectAlerts:
    """Without `extended`, 0.4.0 leaves computed rules, reminders and unwatched groups out of a history."""
    return replace(request, extended=True)


def lacks_rule_options(transport: Transport, address: str, timeout_s: float) -> bool:
    """True if a messages node cannot evaluate `delay`, `for` and `new`. Raises PeerError if it does not answer."""
    request = InspectAlerts(name="-")  # no rule has this name, so the report is short
    reply = transport.call(address, replace(request, options=True), timeout_s=timeout_s)
    if not (isinstance(reply, Failure) and reply.code is Code.INVALID):
        return False
    return isinstance(transport.call(address, request, timeout_s=timeout_s), AlertReport)


def unknown_ids(erased: Erased, message_ids: Sequence[str], erase: Callable[[str], Erased]) -> Sequence[str]:
    """`erased.unknown`. A node of 0.4.0 tells only whether it knows any of the ids, so each is then erased again."""
    if erased.unknown is not None:
        return erased.unknown
    if not erased.known:
        return message_ids
    return [message_id for message_id in message_ids if not erase(message_id).known]


def rule_search(search: Search, by: Iterable[str], *, is_computed: bool) -> Search:
    """The search of an alert rule, spelled exactly as 0.4.0 stores it.

    0.4.0 compares that text. With another spelling, it would restart a rule that is saved again without a change.
    The added terms change no result. Stored rules keep them, so without this function the comparison of rules must
    ignore them.

    Raises:
        RequestError: the search is too long.
    """
    # 0.4.0 mentions these subjects in a term that is always true.
    subjects = [Builtin.HOST] if is_computed else [SUBJECTS[name] for name in by if name in SUBJECTS]
    if subjects:
        staged = staged_of(Search(tree=search.tree))
        always = Or((EVERYTHING, *(Contains(subject, "") for subject in subjects)))
        tree = _spelled(StagedQuery(And((staged.condition, always)), staged.stages))
    elif search.tree:
        tree = _spelled(decoded_tree(search.tree))
    else:
        return search
    if len(tree) > TREE_CHARACTERS:
        raise RequestError(TOO_LONG)
    return search._replace(tree=tree)


def _spelled(query: Condition | StagedQuery) -> str:
    tree = Search.of(rewritten(query, membership.to_regexes)).tree
    return tree if len(tree) <= TREE_CHARACTERS else Search.of(query).tree


def is_compared(difference: Difference) -> bool:
    """False for the settings of topics, which nodes of 0.4.0 also have in their profiles."""
    return difference.key not in ("[storage] retention_days", "[storage] retention_gb", "[topics]")


def with_filters(settings: Mapping[str, str]) -> dict[str, str]:
    """The settings of a profile, with NOT_SET for the filters, which a host of 0.4.0 does not report."""
    return dict.fromkeys(FILTERED, NOT_SET) | dict(settings)


def with_settings_in_force(reports: list[TopicReport]) -> list[TopicReport]:
    """Those reports of one topic that have `in_force`. If all are from 0.4.0, they get what that release applies.

    A node of 0.4.0 switches a limit off while any host has another value for it. It never removes more than an upgraded
    node, and it does not keep one from removing, so the upgraded nodes decide.
    """
    return [report for report in reports if report.in_force] or [*map(_completed, reports)]


def _completed(report: TopicReport) -> TopicReport:
    """A report of 0.4.0, with the settings that such a node applies: each one on which all hosts agree."""
    values = {}
    for key in UNDECLARED.__struct_fields__:
        applies = report.declared and key not in report.disputed
        values[key] = getattr(report, key) if applies else getattr(UNDECLARED, key)
    in_force = TopicSettings(**values)
    absent = tuple(AbsentHost(address=address, settings=in_force, is_known=False) for address in report.dissenters)
    return replace(report, in_force=in_force, absent=absent)
