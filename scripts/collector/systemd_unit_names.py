"""Names the output of a service after its unit, where systemd has named it after an interpreter.

With `ExecStart=/usr/bin/python3 app.py`, the identifier is `python3`, and all such services would count as one.
Records that were stored as `python3` keep that name. A rule or drop with `@service=python3` misses the renamed ones.
"""

import json
import re

_INTERPRETERS = "python|pypy|node|nodejs|deno|bun|java|dotnet|ruby|php|perl|bash|sh"
_LAUNCHERS = "env|npm|npx|yarn|pnpm|bundle|uv|poetry"
# Within a JSON string each quote is escaped, so the text of a message cannot match.
_GENERIC_IDENTIFIER = re.compile(rf'"SYSLOG_IDENTIFIER" ?: ?"(?:{_INTERPRETERS}|{_LAUNCHERS})[0-9.]*"'.encode())
_MADE_UP_UNIT = re.compile(r"run-[rup][0-9a-f]+\b")  # by systemd-run, anew for each command
_SERVICE_UNIT = re.compile(r"(?P<name>[^@]+)(?:@.*)?\.service")


def with_unit_name(entry: bytes) -> bytes:
    """Replace a generic identifier such as `python3` in a journal entry (JSON) with the name of its systemd unit.

    The result is as with `SyslogIdentifier=%p` in the unit. Any other entry is returned unchanged.
    """
    if not (identifier := _GENERIC_IDENTIFIER.search(entry)):
        return entry
    try:
        fields = json.loads(entry)
    except ValueError:
        return entry
    if fields.get("_TRANSPORT") != "stdout":  # The program has chosen the identifier itself.
        return entry
    unit = str(fields.get("_SYSTEMD_USER_UNIT") or fields.get("_SYSTEMD_UNIT", ""))  # It may be a list.
    service = _SERVICE_UNIT.fullmatch(unit)
    if not service or _MADE_UP_UNIT.match(unit):
        return entry
    return entry.replace(identifier[0], f'"SYSLOG_IDENTIFIER":{json.dumps(service["name"])}'.encode())
