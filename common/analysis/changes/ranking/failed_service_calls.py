"""Recognises lines that report a failed call to another service, and works out which service they blame.

For example, "connection refused by stock:8080" blames the service `shop-stock-1`. Ranking uses this to list the broken
service above its callers.
"""

from collections.abc import Mapping, Sequence

from common.analysis.changes.time_series import Deviation
from common.query.error_tracking import classify_record
from common.text.lazy_regex import lazy_regex

QUOTED_CHARACTERS = 25  # A shorter text may be the same by chance.

_FAILED_CALL = lazy_regex(
    r"(?i)(?:up|down)stream|backend|dependency|bad gateway|unavailable|unreachable|time[d _-]*out|deadline|circuit"
    r"|conn\w* ?(?:refused|reset|closed|error|lost|failed|to\b)|(?:not|to) (?:connect|reach)|\bdial |no such host"
    r"|\bcall(?:ing|s)?\b(?! last| to (?:undefined|a member))|request to|\bg?rpc|https?://|returned|responded|answered"
    r"|(?:response|error|reply) from|(?:status|http|code|got)\W{1,3}[45]\d\d\b|retrying|hang up"
)
_GATEWAY_STATUSES = ("499", "502", "503", "504")
_WORD = lazy_regex(r"[a-z]+|(?<=[: =])\d{4,5}\b")
_NAME_SUFFIX = lazy_regex(r"(?:service|svc|server|client|(?<=postgres)ql|(?<=mysql)d|(?<=mariadb)d)$")
_GENERIC_WORDS = frozenset(("api", "app", "main"))
# Without the words of a call, only these places name a service: "refused by stock", "stock failed", "stock: full".
_CULPRIT = lazy_regex(
    r"(?i)\b(?:by|from|via) [\w.-]+|(?<![\w.-])[\w.-]++(?=:| (?:\w+ )?(?:failed|error|refused|rejected|is down))"
)
_ACCOUNT = lazy_regex(r"(?i)\b(?:user|role|relation|table)[ =][\"'][\w-]+")  # often named like the caller
# Callers name a store by its role, its driver or its port.
_ALIASES_BY_DATA_STORE = {
    "postgres": {"db", "database", "pg", "pq", "psycopg", "sqlstate", "5432"},
    "mysql": {"db", "database", "sqlstate", "3306"},
    "mariadb": {"db", "database", "sqlstate", "mysql", "3306"},
    "mongodb": {"db", "database", "mongo", "27017"},
    "db": {"database", "sqlstate", "postgres", "psycopg", "mysql", "5432", "3306"},
    "redis": {"cache", "6379"},
    "cache": {"redis", "6379"},
    "rabbitmq": {"amqp", "broker", "5672"},
    "kafka": {"broker", "9092"},
}


def failed_calls(findings: Sequence[Deviation], texts: Mapping[Deviation, str]) -> dict[Deviation, set[str]]:
    """Map each finding that reports a failed call to the services that it blames, which may be none.

    `texts` has an example line of each finding. Only services that have findings themselves can be blamed. A line
    blames a service if it names that service, or if it quotes one of that service's lines.
    """
    # Less traffic is an effect of most faults, so it makes no service a suspect.
    suspects = {finding.series.service or "" for finding in findings if finding.is_collapse or not finding.is_fall}
    lines = {finding: texts[finding].strip() for finding in findings if finding in texts and not finding.slowdown}
    calls = {}
    for finding, text in lines.items():
        writer = finding.series.service or ""

        # An access log line reports a failed call only through a gateway's status, such as 502.
        if request := classify_record.request_of(finding.series.key or ""):
            if request.status in _GATEWAY_STATUSES:
                calls[finding] = _services_named_in(text, writer, suspects)
            continue

        # In a line that reads like a failed call, any mention of a service blames it, except as an account, as in `user
        # "shop"`. Other lines must name the culprit explicitly, as in "refused by stock".
        is_call = bool(_FAILED_CALL.search(text))
        blaming_text = _ACCOUNT.sub("", text) if is_call else " ".join(_CULPRIT.findall(text))
        blamed = _services_named_in(blaming_text, writer, suspects)
        blamed |= _services_quoted_in(text, lines) - {writer}
        if is_call or blamed:
            calls[finding] = blamed
    return calls


def _services_quoted_in(text: str, example_lines: Mapping[Deviation, str]) -> set[str]:
    """Return the services whose error is quoted in `text`, which suggests that its writer has only passed it on.

    A line counts as quoted if it is a proper part of `text`, and has at least QUOTED_CHARACTERS characters, because a
    shorter one may be there by chance.
    """
    services = set()
    for finding, line in example_lines.items():
        is_quoted = QUOTED_CHARACTERS <= len(line) < len(text) and line in text
        if is_quoted and finding.series.service:
            services.add(finding.series.service)
    return services


def _services_named_in(text: str, writer: str, services: set[str]) -> set[str]:
    """Return those of `services` that the log line `text` mentions. `writer` is the service that logged the line.

    Words that a service's name shares with the writer's need not occur. So in a line of `shop-web-1`, "stock:8080"
    mentions `shop-stock-1`. A database may also be mentioned by an alias, such as its port.
    """
    words = _words(text)
    writer_words = _words(writer)

    # "5432" or "database" also means "postgres", unless the writer is a data store itself.
    is_writer_a_store = not writer_words.isdisjoint(_ALIASES_BY_DATA_STORE)
    if not is_writer_a_store:
        words |= {store for store, aliases in _ALIASES_BY_DATA_STORE.items() if aliases & words}

    named = set()
    for service in services:
        # All distinctive words of the name must occur. Generic ones, such as "api", count only if it has no others.
        # `_words` also returns numbers that look like ports, which `isalpha` leaves out here.
        name_words = {word for word in _words(service) - writer_words if word.isalpha()}
        required_words = (name_words - _GENERIC_WORDS) or name_words
        if required_words and required_words.issubset(words):
            named.add(service)
    return named


def _words(text: str) -> set[str]:
    return {_NAME_SUFFIX.sub("", word) for word in _WORD.findall(text.lower())}
