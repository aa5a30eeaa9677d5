"""Turns the body of a request into a valid rule. Pure; every function raises RequestError."""

import re
from collections.abc import Collection

from common.errors import CostlyQueryError, RequestError
from common.protocol.alert_rules import LATE_MS, RULE_NAME, Rule
from common.protocol.content import MESSAGE_BYTES
from common.protocol.search import NAME_CHARACTERS, Search, for_dimensions, search_cost
from common.query import dimensions
from common.query.cost import STEP_WORK
from common.topics import Topics
from facade.api import query
from facade.api.alerts.schema import AlertRequest

DAY_MS = 86_400_000
LONGEST_MS = 366 * DAY_MS  # of a cooldown, an absence or a mute
HIGHEST_THRESHOLD = 10**12
MOST_DESTINATIONS = 10  # of one rule
MOST_COST = STEP_WORK // MESSAGE_BYTES  # so that even the longest message fits one step of a scan

_UNITS_MS = {"w": 7 * DAY_MS, "d": DAY_MS, "h": 3_600_000, "m": 60_000, "s": 1_000}
_NUMBER = r"[0-9]{1,9}(?:\.[0-9]{1,3})?"


def rule(name: str, body: AlertRequest, topics: Topics, *, has_topics: bool) -> Rule:
    """The rule that a body describes, which reads `topics`. Its destinations are left to `check_destinations`."""
    if body.absent is not None and (body.above is not None or body.window is not None):
        raise RequestError("a rule has either absent, such as 26h, or above and window; make two rules for both")
    if body.above is not None and body.window is None:
        raise RequestError("above needs a window in which matches are counted, such as above 100 and window 5m")
    if body.above is None and body.window is not None:
        raise RequestError("window needs above, the number of matches to exceed, such as above 100 and window 5m")
    if not 0 <= (body.above or 0) <= HIGHEST_THRESHOLD:
        raise RequestError(f"above must be a number from 0 to {HIGHEST_THRESHOLD:,}, such as 100")
    return Rule(
        name=rule_name(name),
        query=body.query,
        search=for_dimensions(_search(body.query, has_topics=has_topics), names(body.by)),
        notify=names(body.notify),
        topics=None if topics is None else tuple(sorted(topics)),
        by=_dimensions(names(body.by)),
        cooldown_ms=duration_ms(body.cooldown, "cooldown"),
        above=body.above,
        window_ms=duration_ms(body.window, "window", 1_000, LATE_MS),
        absent_ms=duration_ms(body.absent, "absent", 1_000),
    )


def rule_name(name: str) -> str:
    """The same name, if a rule may have it."""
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


def names(given: str | list[str] | None) -> tuple[str, ...]:
    """The distinct names in a list, or in a text with commas."""
    texts = [] if not given else [given] if isinstance(given, str) else given
    return tuple(dict.fromkeys(name.strip() for text in texts for name in text.split(",")))


def duration_ms(given: str | float | None, member: str, least_ms: int = 0, most_ms: int = LONGEST_MS) -> int:
    """The milliseconds of a text such as 1h30m, or of a number of seconds; 0 for None."""
    if given is None:
        return 0
    ms = -1.0
    if not isinstance(given, str) or re.fullmatch(_NUMBER, given):
        ms = 1_000 * float(given)
    elif re.fullmatch(f"({_NUMBER}[wdhms]){{1,5}}", given):
        ms = sum(float(count) * _UNITS_MS[unit] for count, unit in re.findall(f"({_NUMBER})([wdhms])", given))
    if not least_ms <= ms <= most_ms:
        raise RequestError(
            f"{member} must be a duration from {duration_text(least_ms)} to {duration_text(most_ms)}, "
            f"such as 30s, 5m or 1h30m, not {str(given)[:40]!r}"
        )
    return round(ms)


def duration_text(ms: int) -> str:
    """A duration in the largest unit that divides it, such as 26h."""
    unit = next((unit for unit in "dhms" if ms and not ms % _UNITS_MS[unit]), "s")
    return f"{ms / _UNITS_MS[unit]:.3f}".rstrip("0").rstrip(".") + unit


def _search(text: str, *, has_topics: bool) -> Search:
    search = query.search({"q": text}, has_topics=has_topics)
    if search_cost(search) > MOST_COST:
        raise CostlyQueryError("the query is too costly for a rule, which tests every new message")
    return search


def _dimensions(by: tuple[str, ...]) -> tuple[str, ...]:
    if len(by) > dimensions.DIMENSIONS or not all(0 < len(name) <= NAME_CHARACTERS and '"' not in name for name in by):
        raise RequestError(f"by must be the name of a field, or up to {dimensions.DIMENSIONS}, such as host,@level")
    if any(name.startswith("@shape(") and dimensions.is_field(name) for name in by):
        raise RequestError("@shape needs the name of one field, such as @shape(path)")
    return by
