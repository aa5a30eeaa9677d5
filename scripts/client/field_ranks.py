"""Ranks the fields of a message by importance, so that a row in a terminal shows the most useful ones first.

For example, a request's path and status come before a user agent or a host name. The web UI has the same rules in
`field-ranking.js`, and one table of test cases keeps the two equal.
"""

import enum
import re

LONG_CHARACTERS = 48  # A longer value, such as a user agent, would push the other fields out of sight.


class FieldRank(enum.IntEnum):
    """The places in a row. A row always shows the fields before ORDINARY."""

    PATH = enum.auto()
    STATUS = enum.auto()
    DURATION = enum.auto()
    ERROR = enum.auto()
    MATCHED = enum.auto()
    ORDINARY = enum.auto()
    BULKY = enum.auto()
    ORIGIN = enum.auto()  # it says where a message was written or collected, and not what happened
    TECHNICAL = enum.auto()  # a logging library adds it to every message, such as a line number or a header


# Names are compared as words, so "status code" also stands for statusCode and status_code.
ORIGIN_NAMES = (
    r"^(?:kubernetes|k8s|docker|container|pod|cloud|syslog|systemd|host|hostname|pid|stream|logger|caller|thread)\b",
    r"^(?:resource|collector|handler|prefix|agent|ecs) ",
    r"^(?:log )?(?:file|filename|origin|offset|iostream|logger|syslog)\b",
)
TECHNICAL_NAMES = (
    r"^(?:code|source|src) (?:file|filepath|func|function|line|lineno|column|namespace)\b",
    r"^(?:severity (?:number|text)|levelno|lineno|func name|pathname|flags|trace (?:flags|sampled|state))$",
    r"^(?:(?:dd |parent )?span ?id|observed time(?:stamp)?|req id)$",
    r"^(?:otel|telemetry|instrumentation|scope (?:name|version)|process (?:pid|name|runtime|executable|command))\b",
    r"\b(?:remote|client|peer) ?port$|^(?:req|res|request|response|http request|http response) headers? ",
    r"^sentry (?:contexts (?:app|cloud|culture|device|os|react|runtime)|request (?:cookies|env|headers)) ",
)
KEY_FIELDS = (  # each with the patterns of its name and of its value
    (
        FieldRank.PATH,
        r"\b(?:path|uri|url|target|request|resource)(?: full| original| stem)?$",
        r"^(?:[A-Z]+ )?(?:\/|https?:)(?!.*\.log$)",
    ),
    (FieldRank.PATH, r"\b(?:route|endpoint|g?rpc method)$", "."),
    (FieldRank.STATUS, r"\b(?:status|status ?code|grpc code)$", r"^.{1,20}$"),
    (FieldRank.STATUS, r"\b(?:code|response)$", r"^[1-5]\d\d$"),
    (FieldRank.DURATION, r"\b(?:duration|dur|elapsed|latency|took|rt|responsetime|time taken)\b", r"^\d"),
    (
        FieldRank.DURATION,
        r"^(?!.*\b(?:timeout|limit|max|per)\b).*(?: time| us| ns| secs?| seconds|\bms|\bmillis)$",
        r"^\d{1,9}(?!\d|[-:/])",
    ),
    (FieldRank.ERROR, r"^(?:err|error|exception)(?: message)?$", r"^(?!null$|false$)."),
)
OPAQUE_ID = r"^(?=.*\d)(?=.*[a-z])(?:[\da-f-]{16,}|[\da-z]{24,})$"


def rank_of(name: str, value: str) -> FieldRank:
    """Classify a field by its name and value, to decide how early a terminal's row shows it.

    For example, `statusCode=502` is a STATUS, which is one of the key fields that are always shown. `hostname` is an
    ORIGIN, `lineno` is TECHNICAL, and a long text or a random id is BULKY. These three come last.
    """
    # Split the name into lowercase words, so that "statusCode" and "status_code" both become "status code".
    words = re.sub(r"[\W_]+|(?<=[a-z\d])(?=[A-Z])", " ", name).strip().lower()
    if any(re.search(names, words) for names in TECHNICAL_NAMES):
        return FieldRank.TECHNICAL
    if any(re.search(names, words) for names in ORIGIN_NAMES):
        return FieldRank.ORIGIN
    for rank, names, values in KEY_FIELDS:
        if re.search(names, words) and re.search(values, value):
            return rank
    if len(value) > LONG_CHARACTERS or re.search(OPAQUE_ID, value, re.IGNORECASE):
        return FieldRank.BULKY
    return FieldRank.ORDINARY
