"""Finds the host that a failed call went to, such as `payments.example`, in the messages of an error.

Only messages count, because an event and its logged copy have nothing else in common. Addresses and tenants are
masked, or each server and each customer would look like a bug of its own.
"""

import functools

from common.query.error_tracking.exceptions.from_text import LINE_CHARACTERS
from common.text.lazy_regex import lazy_regex

NUMBERED = "<#>"  # stands for an address, or for the number or id in a name
TENANT = "*"
HOST_CHARACTERS = 100
CACHED_LINES = 1_024

# Go logs a failed call as plain text, which this finds. It is also valid for RE2, and in a normalised text.
CLUE = r'(?:get|post|put|patch|delete|head) \\?"https?://|tcp: lookup '

_NAME = r"([\w.-]{1,253}+|\[[\da-fA-F:]++\])"
_IS_NO_HELP_LINK = r"(?<![Ss]ee )(?<![Ss]ee: )(?<![Vv]isit )(?<!check: )(?<!this error at: )"
# Each has one group. The leftmost match counts, because the body of a response may follow.
_HOST = lazy_regex(
    "|".join(
        [
            rf"{_IS_NO_HELP_LINK}\b[a-z]{{2,10}}://(?:[^\s/@]*+@)?{_NAME}",
            rf"\bhost=['\"]{_NAME}",
            rf"\b(?:E(?:NOTFOUND|AI_AGAIN|CONNREFUSED|CONNRESET|TIMEDOUT|HOSTUNREACH)|UnknownHostException:) {_NAME}",
            rf"\b(?:server at|host name|resolve(?: host:)?|tcp: lookup) \\?['\"]?{_NAME}(?=\\?['\":]| on |$)",
            rf"\b(?:[Cc]onnect(?:ion|ing)? to(?: host)?|dial tcp|address:|refused:) {_NAME}(?:/[\d.]++)?:\d",
        ]
    )
)
# Without such a word, a URL in a message is more likely a user's input.
_NETWORK = lazy_regex(
    r"time[d ]*out|deadline exceeded|connect|refused|unreachable|socket|unknownhost|no such host|enotfound"
    r"|eai_again|name or service|resol(?:ve|ution)|\bssl|\btls|certificate|http\w*(?:error|exception)"
    r'|(?:request|fetch)(?: to \S++)? failed|\b(?:get|post|put|patch|delete|head) \\?"?https?://'
)
_EXCEPTION = lazy_regex(r"(?:Error|(?:UnknownHost)?Exception|Timeout)\w*+: .*")
_UNINDENTED = lazy_regex(r"\n((?:\S| ++\[cause\]| \u2a2f).*)")
_GO_CALL = lazy_regex(r'\b(?:Get|Post|Put|Patch|Delete|Head) \\?"https?://.*|tcp: lookup .*')
_NUMBERED_END = lazy_regex(r"(?:^|(?<=[_-]))(?:[a-f]*+[_-])*+[^_-]*\d.*")
_SECOND_LEVELS = frozenset(("co", "com", "org", "net", "ac", "gov", "edu"))  # as in `shop.co.uk`
# In a private network, the first label is the name of a service.
_PRIVATE_LABELS = frozenset(("internal", "local", "localhost", "svc", "consul", "lan", "corp", "prod", "staging"))
# These give each customer a name directly below their domain.
_SHARED_DOMAINS = frozenset(
    ("myshopify", "zendesk", "atlassian", "auth0", "okta", "freshdesk", "sharepoint", "supabase", "cloudfront")
)


@functools.lru_cache(CACHED_LINES)
def is_network_failure(line: str) -> bool:
    """True if the type or the message of an exception says that a call to another host has failed."""
    return bool(_NETWORK.search(line.lower()))


def in_exceptions(line: str, trace: str) -> str:
    """Return the masked host in the `line` of a root cause, or else in another exception of its trace; or ""."""
    if host := _in_line(line):
        return host
    exceptions = (_EXCEPTION.search(printed, 0, LINE_CHARACTERS) for printed in _UNINDENTED.findall(f"\n{trace}"))
    hosts = (_in_line(exception[0]) for exception in exceptions if exception)
    # An event may list its exceptions in another order than a log, so the order must not decide. A name beats NUMBERED.
    return max(hosts, default="")


def in_whole_text(text: str) -> str:
    """Return the masked host from anywhere in the text of a network error, or "" for any other text."""
    match = _HOST.search(text) if _NETWORK.search(text.lower()) else None
    return _masked(match[match.lastindex or 0]) if match else ""


def in_plain_error(text: str) -> str:
    """Return the masked host in an error that Go has logged as text, such as `Get "http://bank/pay": EOF`; or ""."""
    call = _GO_CALL.search(text, 0, LINE_CHARACTERS) if '"http' in text or "tcp: lookup " in text else None
    return _in_line(call[0]) if call else ""


@functools.lru_cache(CACHED_LINES)
def _in_line(line: str) -> str:
    match = _HOST.search(line, 0, LINE_CHARACTERS)
    return _masked(match[match.lastindex or 0]) if match else ""


@functools.lru_cache(CACHED_LINES)
def _masked(host: str) -> str:
    """Mask what varies between the calls to one service: `acme.api.crm.example` gives `*.api.crm.example`."""
    labels = host.lower().strip(".").split(".")
    if host.startswith("[") or labels[-1].isdigit():
        return NUMBERED
    domain_length = 3 if len(labels) > 2 and labels[-2] in _SECOND_LEVELS and len(labels[-1]) == 2 else 2  # noqa: PLR2004
    is_shared = not _SHARED_DOMAINS.isdisjoint(labels[-domain_length:])
    kept = domain_length if is_shared else domain_length + 1
    if len(labels) > kept and _PRIVATE_LABELS.isdisjoint(labels):
        labels = [TENANT, *labels[-kept:]]
    return ".".join(_NUMBERED_END.sub(NUMBERED, label, count=1) for label in labels)[-HOST_CHARACTERS:]
