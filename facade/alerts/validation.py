"""Validates the body of a request for an alert rule, and converts it into a `Rule`.

Every function raises RequestError for invalid input, with a message that shows a correct example. It does no I/O.
"""

import re
from collections.abc import Collection, Mapping
from typing import cast, get_args

import msgspec

from common.alerts import title_templates
from common.alerts.destinations import catalog
from common.alerts.rules import LATE_MS, RULE_NAME, Group, Rule, RuleKind, Severity, pager_refusal
from common.errors import CostlyQueryError, RequestError
from common.formats.lines.catalog import FormatCatalog
from common.protocol.log_message import MESSAGE_BYTES, NAME_CHARACTERS
from common.protocol.search import TOO_LONG, TREE_CHARACTERS, Search
from common.query.conditions.condition_tree import (
    EVERYTHING,
    RECORD_SUBJECTS,
    And,
    Builtin,
    Contains,
    Or,
    Subject,
    terms,
)
from common.query.conditions.search_cost_limits import STEP_WORK
from common.query.editor.editor_outline import is_table_query
from common.query.grouping import group_by_dimensions
from common.query.pipelines.pipeline_plans import Plan, StagedQuery
from common.query.protocol.search import encoded_search, search_cost, staged_of
from common.query.protocol.tables import decoded_plan
from common.query.records.service_and_host import SUBJECTS
from common.query.stages.stats import Stats
from common.text import durations
from common.topics import Topics
from facade.alerts.schema import AlertRequest, Scalar
from facade.api import query_string
from facade.query import search_params, table_handler

DAY_MS = 86_400_000
LONGEST_MS = 366 * DAY_MS  # A cooldown, an absence, `new` and a mute last at most this long.
HIGHEST_THRESHOLD = 10**12
MOST_DESTINATIONS = 10  # One rule notifies at most this many.
MOST_COST = STEP_WORK // MESSAGE_BYTES  # At this cost, even the longest message fits one step of a scan.
MOST_OVERLAP = 1_440  # A record is in at most this many windows, and is read once for each: a day, every minute.
MOST_LABELS = 20
LABEL_CHARACTERS = 200
RUNBOOK_CHARACTERS = 500

LEAST_STATUS_MS = 10_000  # Facades share their status every few seconds.

_STATUS_BY = ("subject",)
_NO_MESSAGE = "-*"
_LABEL_NAME = "[A-Za-z][A-Za-z0-9_]{0,63}"  # valid in Alertmanager
_TABLE_EXAMPLE = "| stats p99(took_ms) as p99 by host | where p99>500"


def rule(
    name: str, body: AlertRequest, topics: Topics, *, has_topics: bool, formats: FormatCatalog | None = None
) -> Rule:
    """Validate a request body and build a rule that reads `topics`. `check_destinations` validates `notify`."""
    if body.status is not None:
        return _status_rule(name, body, topics)
    return _message_rule(name, body, topics, has_topics=has_topics, formats=formats)


def _message_rule(
    name: str, body: AlertRequest, topics: Topics, *, has_topics: bool, formats: FormatCatalog | None
) -> Rule:
    """Validate a request, and build a rule that watches the messages which match a query.

    The rule is *computed* if its query makes a table with `stats`, instead of only selecting messages. With `changes`,
    it sends a daily digest. With `new`, it fires for new kinds of messages.

    `has_topics` says that the cluster has topics; otherwise `@topic` in the query is an ordinary field.
    """
    if body.query is msgspec.UNSET and body.changes is None:
        raise RequestError('a rule needs a query, such as "level>=error"; only a digest of changes needs none')
    query = body.query or ""

    is_computed = is_table_query(query, has_topics=has_topics)
    if is_computed:
        table_query = table_handler.parse({"q": query}, has_topics=has_topics, formats=formats)
    _check_combination(body, is_computed=is_computed)

    # A query with `stats` has a plan, and names its groups itself.
    if is_computed:
        if table_query.table.plan.step_ms != 1:  # The step is 1 unless the query groups by time.
            raise RequestError("a rule computes one table for each window; instead of bin(5m), give it the window 5m")
        by = _table_dimensions(table_query.table.plan, names(body.by))
        plan = table_query.request.plan
        search = table_query.request.search
    else:
        by = _dimensions(names(body.by))
        plan = ""
        search = search_params.search({"q": query}, has_topics=has_topics, formats=formats)
    if search_cost(search) > MOST_COST:
        raise CostlyQueryError("the query is too costly for a rule, which tests every new message")

    window_ms = duration_ms(body.window, "window", least_ms=1_000, most_ms=LATE_MS)
    rule = Rule(
        name=rule_name(name),
        query=query,
        search=_stored_search(search, by, plan),
        notify=names(body.notify),
        topics=None if topics is None else tuple(sorted(topics)),
        by=by,
        cooldown_ms=duration_ms(body.cooldown, "cooldown"),
        above=body.above,
        window_ms=window_ms,
        absent_ms=duration_ms(body.absent, "absent", least_ms=1_000),
        every_ms=_every_ms(body.every, window_ms, is_computed=is_computed),
        plan=plan,
        remind_ms=duration_ms(body.remind, "remind", least_ms=1_000),
        severity=_severity(body.severity),
        labels=_labels(body.labels or {}, by),
        runbook=_runbook(body.runbook or ""),
        title=(body.title or "").strip(),
        delay_ms=duration_ms(body.delay, "delay", most_ms=LATE_MS),
        for_ms=duration_ms(body.lasting, "for", most_ms=LATE_MS),
        new_ms=duration_ms(body.new, "new", least_ms=1_000),
        changes_at="" if body.changes is None else _time_of_day(body.changes),
        tz="" if body.changes is None else query_string.time_zone({"tz": body.tz or "UTC"}),
        skip_down_hosts=bool(body.skip_down_hosts),
    )
    _check_skip_down_hosts(rule)
    title_templates.check(rule)
    return rule


def group(given: Mapping[str, Scalar | None], rule: Rule) -> Group:
    """Validate the values that a user gave for a group, and return them in the order of the rule's `by`.

    Long values are truncated, as the evaluator does.
    """
    if not rule.by:
        raise RequestError("this rule has no by, and so no groups; mute or remove the whole rule")
    if given.keys() != set(rule.by):
        example = " and ".join(f"{name}=VALUE" for name in rule.by)
        raise RequestError(f"group needs one value for each dimension of the rule, and no others: {example}")
    values = []
    for name in rule.by:
        value = given[name]
        length = (
            group_by_dimensions.COMPUTED_CHARACTERS
            if rule.kind is RuleKind.COMPUTED
            else group_by_dimensions.characters_of(name)
        )
        values.append(None if value is None else _text(value)[:length])
    return tuple(values)


def group_to_mute(values_by_field: Mapping[str, Scalar | None], rule: Rule, muted_groups: Collection[Group]) -> Group:
    """Validate the values that a user gave for a group to mute or unmute, and return them in the order of `by`.

    Normally each field of `by` needs a value. But if `by` has grown from `service` to `service, env`, an existing mute
    of just a service, which is in `muted_groups`, can still be named by that one value.
    """
    earlier_by = rule.by[: len(values_by_field)]
    if values_by_field and values_by_field.keys() == set(earlier_by):
        wider_group = group(values_by_field, msgspec.structs.replace(rule, by=earlier_by))
        if wider_group in muted_groups:
            return wider_group
    return group(values_by_field, rule)


def rule_name(name: str) -> str:
    """Validate a rule name and return it unchanged."""
    if not re.fullmatch(RULE_NAME, name):
        raise RequestError(
            "the name of a rule has 1 to 64 letters, digits, `.`, `-` and `_`, and begins with a letter or a digit, "
            f"such as many-5xx, not {name[:80]!r}"
        )
    return name


def check_destinations(notify: Collection[str], configured: Collection[str]) -> None:
    """Refuse a rule that names no destination, or one that is not configured."""
    known = f"known: {', '.join(configured)}" if configured else "none is configured, add [notify.NAME] to config.toml"
    if not 0 < len(notify) <= MOST_DESTINATIONS:
        raise RequestError(f"notify needs the names of 1 to {MOST_DESTINATIONS} destinations; {known}")
    for name in notify:
        if name in configured:
            continue
        if re.fullmatch(r"[\w.-]{1,64}", name):
            raise RequestError(f"there is no destination {name!r}; {known}")
        # It is not quoted, because errors are logged, and the URL of a webhook is a secret.
        raise RequestError(f"notify takes names from [notify] in the configuration, never a URL or an address; {known}")


def check_pagers(rule: Rule, kinds: Mapping[str, str]) -> None:
    """Refuse a digest for a pager. `kinds` has the kind of each configured destination."""
    for name in rule.notify:
        if rule.changes_at and name in kinds and catalog.services()[kinds[name]].limits.is_pager:
            raise RequestError(pager_refusal(name))


def names(given: str | list[str] | None) -> tuple[str, ...]:
    """The distinct names in a list or a comma-separated string."""
    if not given:
        return ()
    return tuple(dict.fromkeys(name.strip() for text in query_string.as_list(given) for name in text.split(",")))


def duration_ms(given: str | float | None, member: str, least_ms: int = 0, most_ms: int = LONGEST_MS) -> int:
    """Parse a duration such as 1h30m, or a number of seconds, to milliseconds. None gives 0."""
    if given is None:
        return 0
    nanoseconds = durations.typed_ns(str(given), bare_seconds=True)
    if nanoseconds is None or not least_ms * durations.NS_PER_MS <= nanoseconds <= most_ms * durations.NS_PER_MS:
        raise RequestError(
            f"{member} must be a duration from {durations.text_of_ms(least_ms)} to {durations.text_of_ms(most_ms)}, "
            f"such as 30s, 5m or 1h30m, not {str(given)[:40]!r}"
        )
    return round(nanoseconds / durations.NS_PER_MS)


def _status_rule(name: str, body: AlertRequest, topics: Topics) -> Rule:
    """Validate a request, and build a rule that watches the cluster's status instead of messages.

    Besides `status`, it accepts only the options about its notifications.
    """
    allowed = ("status", "notify", "remind", "severity", "labels", "runbook", "title")
    for option, value in msgspec.to_builtins(body).items():
        is_given = value is not False and value not in (None, "", [])  # 0 is a value, although it equals False.
        if is_given and option not in allowed:
            raise RequestError(f"status watches the cluster's status instead of messages; write it without {option}")
    if topics is not None:
        raise RequestError("status watches the whole cluster, so it cannot be limited to topics")
    rule = Rule(
        name=rule_name(name),
        query="",
        # Every rule needs a search, so this one gets a search that matches nothing.
        search=search_params.search({"q": _NO_MESSAGE}, has_topics=False),
        notify=names(body.notify),
        # The rule groups by the `subject` of the status's warnings, so each problem is an alert of its own.
        by=_STATUS_BY,
        status_ms=duration_ms(body.status, "status", least_ms=LEAST_STATUS_MS, most_ms=LATE_MS),
        remind_ms=duration_ms(body.remind, "remind", least_ms=1_000),
        severity=_severity(body.severity),
        labels=_labels(body.labels or {}, _STATUS_BY),
        runbook=_runbook(body.runbook or ""),
        title=(body.title or "").strip(),
    )
    title_templates.check(rule)
    return rule


def _check_combination(body: AlertRequest, *, is_computed: bool) -> None:
    """Reject options that contradict each other or would have no effect. `is_computed` says the query has `stats`."""
    if body.changes is not None:
        _check_digest(body, is_computed=is_computed)
    elif body.tz is not None:
        raise RequestError("tz is the zone of a digest, so it needs changes, such as changes 08:00")

    if body.new is not None:
        _check_new(body, is_computed=is_computed)

    _check_condition(body, is_computed=is_computed)
    _check_options(body)


def _check_condition(body: AlertRequest, *, is_computed: bool) -> None:
    """Reject a request whose `above`, `window`, `absent` and query conflict or form an incomplete condition."""
    has_above = body.above is not None
    has_window = body.window is not None
    has_absent = body.absent is not None
    if is_computed and (has_above or has_absent):
        raise RequestError(f"a query with stats takes no above or absent; use where, as in {_TABLE_EXAMPLE}")
    if is_computed and not has_window:
        raise RequestError("a query with stats needs a window over which it is computed, such as window 10m")
    if has_absent and (has_above or has_window):
        raise RequestError("a rule has either absent, such as 26h, or above and window; for both, make two rules")
    if has_above and not has_window:
        raise RequestError("above needs a window in which matches are counted, such as above 100 and window 5m")
    if has_window and not (has_above or is_computed):
        raise RequestError(
            f"window needs above, the number of matches to exceed, such as above 100, or a query like {_TABLE_EXAMPLE}"
        )
    if not 0 <= (body.above or 0) <= HIGHEST_THRESHOLD:
        raise RequestError(f"above must be a number from 0 to {HIGHEST_THRESHOLD:,}, such as 100")


def _check_skip_down_hosts(rule: Rule) -> None:
    """Reject `skip_down_hosts` unless each alert of the rule is about one silent host.

    The option suppresses such an alert while that host is already reported as down.
    """
    if rule.skip_down_hosts and not (rule.absent_ms and rule.by == ("@host",)):
        raise RequestError("skip_down_hosts needs absent, and only @host in by, such as absent 3m and by @host")


def _check_options(body: AlertRequest) -> None:
    """Refuse the options that would have no effect on the condition."""
    has_window = body.window is not None
    has_absent = body.absent is not None
    if body.every is not None and not has_window:
        raise RequestError("every needs a window that slides, such as above 100, window 5m and every 1m")
    if body.remind is not None and not (has_window or has_absent):
        raise RequestError("remind needs a condition that lasts: above, absent or stats; any match is reported anyway")
    if body.delay is not None and not (has_window or has_absent):
        raise RequestError(
            "delay needs a window or absent, such as above 100, window 5m and delay 10m; "
            "any match is reported however late it arrives"
        )
    if body.lasting is not None and has_absent:
        raise RequestError("absent takes no for, because it already is a duration; lengthen it, such as absent 10m")
    if body.lasting is not None and not has_window:
        raise RequestError("for needs a window whose condition can last, such as above 0, window 1m and for 5m")


def _check_new(body: AlertRequest, *, is_computed: bool) -> None:
    """Reject the options that are incompatible with `new`."""
    example = "such as level>=error with new 30d and by @service"
    if is_computed:
        raise RequestError(f"new compares messages, so it needs a search without stats, {example}")
    conditions = {"above": body.above, "window": body.window, "every": body.every, "absent": body.absent}
    for member, value in conditions.items():
        if value is not None:
            raise RequestError(f"a rule has either new or {member}; for both, make two rules, one {example}")
    for member, value in {"for": body.lasting, "delay": body.delay, "remind": body.remind}.items():
        if value is not None:
            raise RequestError(f"new reports each kind once, when it arrives; write it without {member}, {example}")
    for name in (group_by_dimensions.RECORD_KIND, "@pattern"):
        if name in names(body.by):
            raise RequestError(f"new already tells the kinds of messages apart; leave {name} out of by, {example}")
    if len(names(body.by)) >= group_by_dimensions.DIMENSIONS:  # the kind is the last dimension
        raise RequestError(f"with new, by takes up to {group_by_dimensions.DIMENSIONS - 1} names, {example}")


def _check_digest(body: AlertRequest, *, is_computed: bool) -> None:
    """Reject the options that are incompatible with `changes`."""
    if is_computed:
        raise RequestError("changes compares messages, so it takes a search without stats, such as env=prod, or none")
    conditions = {"above": body.above, "window": body.window, "absent": body.absent, "new": body.new}
    timing = {"every": body.every, "for": body.lasting, "delay": body.delay, "remind": body.remind}
    for member, value in {**conditions, **timing, "cooldown": body.cooldown, "by": body.by or None}.items():
        if value is not None:
            raise RequestError(f"changes sends one digest a day about all services; write it without {member}")


def _time_of_day(given: str) -> str:
    """Validate a time of day and return it as HH:MM, or HH:MM:SS if its seconds are not zero.

    Seconds are accepted because a time in TOML always has them.
    """
    match = re.fullmatch("([01]?[0-9]|2[0-3])(:[0-5][0-9])(?::00|(:[0-5][0-9]))?", given)
    if not match:
        raise RequestError(f"changes must be a time of day from 00:00 to 23:59, such as 08:00, not {given[:40]!r}")
    hours, minutes, seconds = match.groups("")
    return f"{hours.zfill(2)}{minutes}{seconds}"


def _every_ms(given: str | float | None, window_ms: int, *, is_computed: bool) -> int:
    """How often a window is evaluated; 0 for the default, which for a table is once in each window's length."""
    every_ms = duration_ms(given, "every", max(window_ms // MOST_OVERLAP, 1_000), window_ms)
    return 0 if is_computed and every_ms == window_ms else every_ms


def _table_dimensions(plan: Plan, given: tuple[str, ...]) -> tuple[str, ...]:
    """Validate and return the group-by columns of a query with `stats`."""
    schema = plan.schema()
    if not schema.is_grouped:  # the evaluator follows groups, and a row for each message has none
        raise RequestError(
            f"a rule on a table needs stats, as in {_TABLE_EXAMPLE}; to be alerted on each match, omit sort and limit"
        )

    # The rule's groups are the dimensions of the table. A separate `by` may only repeat them.
    by = tuple(schema.dimension_names())
    if given and given != by:
        raise RequestError(f"a query with stats has its by in the query, as in {_TABLE_EXAMPLE}")
    if len(by) < schema.dimensions:  # A stage after the last stats has dropped a dimension. Find it for the error.
        stats = next(stage for stage in reversed(plan.stages) if isinstance(stage, Stats))

        # `column.dimension` is a column's index among the dimensions of that `stats`, so a missing index was dropped.
        kept = {column.dimension for column in schema.columns.values()}
        dropped = next(dimension.name for index, dimension in enumerate(stats.by) if index not in kept)
        raise RequestError(f"no stage may replace or remove {dropped}, which names the group; choose another name")
    return by


def _dimensions(by: tuple[str, ...]) -> tuple[str, ...]:
    """Validate the group-by names of a rule without `stats`, and return them unchanged."""
    if len(by) > group_by_dimensions.DIMENSIONS or not all(
        0 < len(name) <= NAME_CHARACTERS and '"' not in name for name in by
    ):
        raise RequestError(
            f"by must be the name of a field, or up to {group_by_dimensions.DIMENSIONS}, such as host,@level"
        )
    if any(name.startswith("@shape(") and group_by_dimensions.is_field(name) for name in by):
        raise RequestError("@shape needs the name of one field, such as @shape(path)")
    return by


def _severity(given: str | None) -> Severity | None:
    if given and given.lower() not in get_args(Severity):
        raise RequestError(f"severity must be one of {', '.join(get_args(Severity))}, not {given[:40]!r}")
    return cast("Severity", given.lower()) if given else None


def _labels(given: Mapping[str, Scalar], by: tuple[str, ...]) -> tuple[tuple[str, str], ...]:
    """Validate a rule's labels, and return them as sorted (name, text) pairs. No label may be named like a `by`."""
    if len(given) > MOST_LABELS:
        raise RequestError(f"a rule has at most {MOST_LABELS} labels")
    labels = tuple(sorted((name, _text(value)) for name, value in given.items()))
    for name, value in labels:
        if not re.fullmatch(_LABEL_NAME, name):
            raise RequestError(
                "the name of a label has 1 to 64 letters, digits and `_`, and begins with a letter, "
                f"such as team, not {name[:80]!r}"
            )
        if name in ("alertname", "severity", *by):
            raise RequestError(
                f"the label {name} comes from the rule's name, severity or by; use another, such as team"
            )
        if not (0 < len(value) <= LABEL_CHARACTERS and value.isprintable()):
            raise RequestError(
                f"the label {name} needs one line of 1 to {LABEL_CHARACTERS} characters, such as payments"
            )
    return labels


def _runbook(url: str) -> str:
    """Validate the URL of a runbook, and return it unchanged. It may be empty."""
    is_link = re.fullmatch(r'https?://(?!/)[^\s<>"|]+', url) and url.isprintable()
    if url and not (is_link and len(url) <= RUNBOOK_CHARACTERS):
        raise RequestError(
            f"runbook must be a URL of up to {RUNBOOK_CHARACTERS} characters, such as https://wiki.example.com/disk-full"
        )
    return url


def _text(value: Scalar) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _stored_search(search: Search, by: tuple[str, ...], plan: str) -> Search:
    """Return the search in the form in which rules store it, and check its length.

    It may get an extra term that is always true, and so changes no result. Rules have always been stored with it, so
    without it a rule that is saved again would differ from the stored one, and restart.
    """
    # Collect what the extra term must name. First `@host` for a table rule, or else `@service` and `@host` if they are
    # in `by`. Then the derived values that `by` or any stage reads or tests.
    subjects = [Builtin.HOST] if plan else [SUBJECTS[name] for name in by if name in SUBJECTS]
    read_names: list[Subject] = [*by]
    for stage in decoded_plan(plan).stages if plan else ():
        read_names += [
            *stage.reads(),
            *(term.subject for condition in stage.conditions() for term, _ in terms(condition)),
        ]
    subjects += [subject for name, subject in RECORD_SUBJECTS.items() if name in read_names or subject in read_names]

    # Add the term. It has the form "everything OR subject contains ''", so it is true of every message.
    if subjects:
        staged = staged_of(Search(tree=search.tree))
        always_true = Or((EVERYTHING, *(Contains(subject, "") for subject in subjects)))
        search = search._replace(
            tree=encoded_search(StagedQuery(And((staged.condition, always_true)), staged.stages)).tree
        )
    if len(search.tree) > TREE_CHARACTERS:
        raise RequestError(TOO_LONG)
    return search
