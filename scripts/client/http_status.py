"""Derives the HTTP status of a record as 0.9.0 did, for the messages of servers that do not know `with=record`.

Later servers send the status, so this file does not follow changes of their rules.
"""

# ruff: noqa: E501

import re
from collections.abc import Iterable, Mapping, Sequence

HTTP_STATUS = "^(?P<v>10[0-3]|20[0-8]|226|30[0-8]|[45][0-9][0-9])(?:$|\\.0$| [a-z])"  # fmt: skip
STATUS_BY_ITSELF = "^_?status(?:[_-]?code)?$|(?:^|[._-])(?:(?:http|response|request|downstream|edge)[a-z]*|res|resp|req|sc)[._-]?status(?:[_-]?code)?$|(?:^|[._-])http[._-]?(?:response[._-]?)?code$"  # fmt: skip
STATUS_NAMES = ["(?:http|req|request|res|resp|response|client|edge|downstream|original|cs|sc)*status(?:code)?", "(?:http|req|request|res|resp|response|client|edge|downstream|original|cs|sc)*code|response"]  # fmt: skip
METHOD_NAMES = ["(?:http|req|request|res|resp|response|client|edge|downstream|original|cs|sc)*(?:method|verb)", "request(?:line)?"]  # fmt: skip
METHOD = "^(?:connect|delete|get|head|options|patch|post|put|trace|propfind)(?:$| )"  # fmt: skip
OTHER_OWNER = "file|header|refer|upstream|param|query|body|err|exception|caller|source|label"  # fmt: skip


def status_of(fields: Mapping[str, object]) -> str:
    """Return the `@record(status)` of a record with these fields, such as "502", or "" if it has none.

    A field with a clear name, such as `http_status`, is enough. One such as `code` counts only beside an HTTP method.
    """
    for name in _fields_among(STATUS_NAMES, fields):
        status = re.search(HTTP_STATUS, str(fields[name]), re.IGNORECASE)
        if status and (re.search(STATUS_BY_ITSELF, name, re.IGNORECASE) or _has_method(fields)):
            return status["v"]
    return ""


def _has_method(fields: Mapping[str, object]) -> bool:
    return any(re.search(METHOD, str(fields[name]), re.IGNORECASE) for name in _fields_among(METHOD_NAMES, fields))


def _fields_among(expressions: Sequence[str], names: Iterable[str]) -> list[str]:
    """Return the field names whose last part matches one of the regular expressions, the best name first.

    For "http.status_code", the part "statuscode" is matched. A name such as "upstream.status" is left out, because it
    describes something else. An earlier expression is better, and then a shorter name.
    """
    ranked = []
    for name in names:
        owner, _, last = name.lower().rpartition(".")
        word = re.sub("[_-]", "", last)
        ranks = [rank for rank, expression in enumerate(expressions) if re.fullmatch(expression, word)]
        if ranks and not re.search(OTHER_OWNER, owner):
            ranked.append((ranks[0], len(name), name))
    return [name for _, _, name in sorted(ranked)]
