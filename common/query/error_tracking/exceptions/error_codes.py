"""Extracts the error code or the HTTP status of an exception, such as `ECONNREFUSED` or `401`.

The code may be in the exception's message, among the properties printed below it, or in a field such as `err.code`.

To save time, a scan reads only one of the traces that differ in nothing but their numbers, unless its result has a
digit. So only the words around a number may decide whether it is a code, and never its value.
"""

import functools
from collections.abc import Mapping
from http import HTTPStatus

from common.text.lazy_regex import lazy_regex

CODE_CHARACTERS = 60
CACHED_LINES = 1_024  # Each line is examined several times, and the pattern is slow.

_NUMBER = r"\d[\dA-Za-z]*+(?![\w-]|[.:/]\d)"
# Later versions of Python have renamed the phrases that are spelled out here.
_PHRASES = "|".join(
    [
        *(status.phrase.replace(" ", "[ _]?") for status in HTTPStatus if status >= HTTPStatus.BAD_REQUEST),
        "Unprocessable|(?:Payload|Content|Request Entity) Too Large|Gateway Time-out|Moved Permanently",
        "Client Error|Server Error",
    ]
)
# Not every word in capitals that begins with E: a user may have typed `EUR` or `EASTER`.
_SYSTEM_ERROR = (
    r"E(?:(?:CONN|HOST|NET|ADDR|NO|PROTO|BAD|AI_|RR_)[A-Z_\d]{1,50}|(?:SOCKET)?TIMEDOUT|TIMEOUT|ACCES|PERM|EXIST|PIPE"
    r"|ISDIR|[MN]FILE|BUSY|AGAIN|INVAL|IO|ROFS|XDEV|LOOP|DQUOT|NAMETOOLONG|PROTO|SERVFAIL|REFUSED|CANCELED|MSGSIZE)"
)
_GRPC_STATUS = (
    "CANCELLED|UNKNOWN|INVALID_ARGUMENT|DEADLINE_EXCEEDED|NOT_FOUND|ALREADY_EXISTS|PERMISSION_DENIED|ABORTED|INTERNAL"
    "|RESOURCE_EXHAUSTED|FAILED_PRECONDITION|OUT_OF_RANGE|UNIMPLEMENTED|UNAVAILABLE|DATA_LOSS|UNAUTHENTICATED"
)
# Orders and users have a status too.
_STATUS = r"(?:with|HTTP|response|returned|got|exit|unexpected|bad|error) status|(?<![a-z] )status"
# Each has one group. The leftmost match counts, because a response's body or a user's text follows the code.
_WORDINGS = (
    rf"\b(?i:status[ _]?code|{_STATUS}|response code|HTTP(?:/[\d.]++| error| code)?)(?: of| was)?[ :=(]++({_NUMBER})",
    rf"\b(?:indicate success:|returned an error:|responded(?: with)?) \(?({_NUMBER})",
    rf"(?:[:,-] |['\"`\[(]|\b(?:returned|got|with) )({_NUMBER})[ :]++[\"(]?(?:{_PHRASES}|{_PHRASES.upper()})\b",
    rf"(?:HTTP|Http|Response)[\w$]*+: \[?({_NUMBER})(?:[,:\]]| :|$)",
    rf"\b(?:Errno|WinError|[Ee]rrno[:=]?|os error|cURL error|[Ee]rror [Cc]ode:?) ?(-?{_NUMBER})",
    r"\bOs \{ code: (\d\w*+)",
    r"\b(?i:SQL ?STATE)[\[ :=]++(\w*\d\w*+(?:\] \[\d++(?=\]))?)",
    rf"(?:Operational|Integrity|Programming|Internal|Data)Error[:)] \(({_NUMBER}), ",  # MySQL
    rf"(?:PostgresException(?: \(\w++\))?:|: ERROR|: Error) ({_NUMBER})(?:: | \()",
    r"^\w++ \[([A-Z][A-Z\d]*+_[A-Z\d_]++)\]",
    r"(?<!\w):(e(?:conn[a-z]++|noent|acces|nospc|hostunreach|timedout)|nxdomain)\b",  # Erlang
    r"SocketException \((\d\w*+)\)",
    rf"(?<![\w'\"`/=.-])({_SYSTEM_ERROR}|(?:SQLITE|ER|UND_ERR)_[A-Z_]++|(?:ORA|PLS|TNS)-\d\w*+)(?![\w/-])",
    r"\b(E\d++) duplicate key",
    r"\[SSL: ([A-Z\d_]++)\]",
    r"An error occurred \(([\w.]++)\) when calling",  # AWS
    r"(?:rpc error: code = |StatusCode=\"?)([A-Z][A-Za-z]++)",
    rf"(?:Exception:|: \d++) ({_GRPC_STATUS})(?::|$)",
)
_IN_LINE = lazy_regex("|".join(_WORDINGS))
_CODE = rf"[A-Z][A-Z\d]*+_[A-Z_]++|{_SYSTEM_ERROR}|[a-z]++_[a-z_]++|-?[A-Z]?{_NUMBER}"
_WHOLE_CODE = lazy_regex(_CODE)
# Node.js prints the properties of an error below its frames, and gRPC for Python prints its status below the type.
_PROPERTY = lazy_regex(
    rf"(?m)^(?P<indent> ++|\t)\"?(?P<name>code|status|statusCode)\"?(?:: | = StatusCode\.)"
    rf"['\"]?(?P<code>{_GRPC_STATUS}|{_CODE})['\"]?,?\r?$"
)
_FIELD = lazy_regex(
    r"(?i)(?<![a-z])(?:err(?:or)?|exc(?:eption)?|throw(?:n|able))(?P<nesting>(?:\.(?:cause|previous))*)[._]?"
    r"(?:(?P<status>(?:response\.|http_?)?status(?:_?code)?)|code|sql_?state)$"
)


@functools.lru_cache(CACHED_LINES)
def in_line(line: str) -> str:
    """The code in the type and the message of an exception, or ""."""
    match = _IN_LINE.search(line)
    return match[match.lastindex or 0].replace("] [", " ")[:CODE_CHARACTERS] if match else ""


def in_properties(trace: str, line: str) -> str:
    """Return the error code among the properties that are printed below an exception, or "".

    `line` is the exception's own line in `trace`. Node.js, for example, prints `code: 'ENOENT'` below the frames. An
    HTTP status is preferred to a code.
    """
    if "code" not in trace and "status" not in trace:
        return ""

    above, below = "", trace
    if line:
        above, _, below = trace.rpartition(line)
    before_exception = above.rpartition("\n")[2]
    exception_indent = len(before_exception) - len(before_exception.lstrip())

    # Deeper properties belong to other objects, such as the body of a request.
    max_indent = exception_indent + 2
    properties = {}
    for match in _PROPERTY.finditer(below):
        if len(match["indent"]) <= max_indent:
            properties[match["name"]] = match["code"]
    code = properties.get("status") or properties.get("statusCode") or properties.get("code", "")
    return code[:CODE_CHARACTERS]


def is_field(name: str) -> bool:
    """True for a field such as `err.code` or `error.response.status`."""
    return bool(_FIELD.search(name))


def in_fields(fields: Mapping[str, str]) -> str:
    """Return the error code in a message's fields, such as `err.code` or `error.cause.status`, or "".

    The most deeply nested cause wins, and then an HTTP status is preferred to a code.
    """
    # `nesting` is the ".cause.cause" part of the name, so a longer one is a deeper cause.
    ranked = [
        (len(field["nesting"]), bool(field["status"]), name, value)
        for name, value in fields.items()
        if (field := _FIELD.search(name))
        and _WHOLE_CODE.fullmatch(value)
        # Monolog writes a class and a code for every exception, and that code is mostly 0.
        and f"{name.removesuffix('.code')}.class" not in fields
    ]
    return max(ranked)[-1][:CODE_CHARACTERS] if ranked else ""
