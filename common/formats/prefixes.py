"""What syslog, Docker Compose, Heroku and container runtimes put before a line, and the fields that it gives."""

import re

from common.formats.plain import LINE_CHARACTERS
from common.formats.values import unique

_TIME = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:\d\d)"
_SYSLOG_TIME = r"[A-Z][a-z]{2} [ \d]?\d \d\d:\d\d:\d\d(?:\.\d+)?|\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-][\d:]+)"
_NAME, _VALUE = r'[^ \]="]{1,64}', r'[^"\\]*(?:\\.[^"\\]*)*'  # in the structured data of RFC 5424
_ELEMENT = re.compile(rf'\[({_NAME})| ({_NAME})="({_VALUE})"')
_RFC_5424 = (
    r"1 (?:-|\d[!-~]+) (?P<hostname>[!-~]+) (?P<app>[!-~]+) [!-~]+ (?P<msgid>[!-~]+) "
    rf'(?:(?:-|(?P<data>(?:\[[^ \]="]+(?: [^ \]="]+="{_VALUE}")*\])+))(?: |$))?'
    "\N{BYTE ORDER MARK}?"
)
_RFC_3164 = (  # also in the files of syslog daemons, and from journalctl
    rf"(?P<stamp>{_SYSLOG_TIME}) (?:(?:heroku|app)\[(?P<process>[A-Za-z][\w.-]*)\]: "
    r"|(?:(?P<host>[\w.:-]*[\w.-]) )?(?P<program>[\w./()@+-]+)(?:(?P<pid>\[\d+\])[: ]|: |:$))"
)
# Scans use this expression, too, so it must be valid for RE2. Rsyslog leaves the blank after a tag in the message.
PREFIX = re.compile(
    rf"(?:<(?P<priority>\d{{1,3}})>(?:{_RFC_5424}|(?P<tag>[\w./-]+)\[\d+\]: |)|)"
    rf"(?:{_RFC_3164}|(?P<container>[\w.-]+) +\| |)[ \t]{{0,4}}"
    rf"(?:(?P<time>{_TIME}) (?:(?P<stream>stdout|stderr) [FP] |)"  # by CRI runtimes, or `logs --timestamps`
    r"|\d{4}[-/]\d\d[-/]\d\d \d\d:\d\d:\d\d(?:[.,]\d+)? |)",  # by simple loggers, such as Go's
    re.ASCII,
)
_SEVERITIES = 8  # the priority of syslog is its facility times this, plus its severity
_FACILITIES = (
    *("kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"),
    *("ntp", "audit", "alert", "clock", *(f"local{number}" for number in range(8))),
)
_LEVELS = frozenset(("trace", "debug", "info", "notice", "warn", "warning", "error", "critical", "fatal"))
# A number, a short level, or the rest of a time.
_NOT_A_HOST = re.compile(r"[\d-]+|[A-Z]|TRC|DBG|INF|WRN|ERR|FTL|CRIT|SEVERE|PANIC|[AP]M|UTC|GMT|[A-Z]{1,2}[SDE]T")
_OF_DAEMON = re.compile(r"[A-Z][^.]+(?:\.\d{6})?|.{19}\.\d{6}[+-].+|(?P<seconds>.{19}[+-].+)")
_SENTENCE = re.compile(r"(?:[A-Z][a-z]+|[a-z]+(?:ed|ing)|GET|POST|PUT|DELETE) .+|\S+ (?:[a-z]{3,}ed|[\d.]+)")
_REPLICA = re.compile(r"[a-z][\w.-]*[-_]\d{1,3}")


def split_prefix(line: str) -> tuple[str, dict[str, str]]:
    """A line without its PREFIX, and the fields of that. A level, as in `ERROR | x`, is part of no prefix."""
    if line[:1] == "{" or not (match := PREFIX.match(line, 0, LINE_CHARACTERS)) or not match.end():
        return line, {}
    priority, hostname, app, msgid, data, tag, _, process, host, program, pid, container, time, stream = match.groups()
    if not priority and (program or container):
        names = (host or "", "" if pid else program or "", container or "")
        if (program and not host and not pid) or not _LEVELS.isdisjoint(map(str.lower, names)):
            return line, {}
    parts = {"host": hostname or host, "program": app or tag or program, "process": process}
    parts |= {"container": container, "time": time, "stream": stream, "syslog.msgid": msgid}
    fields = {name: part for name, part in parts.items() if part and part != "-"}
    if priority:
        facility, severity = divmod(int(priority), _SEVERITIES)
        if facility >= len(_FACILITIES):
            return line, {}
        fields["syslog.severity"] = str(severity)
        if facility or app or program:  # a service of systemd prints only the severity
            fields["syslog.facility"] = _FACILITIES[facility]
    return line[match.end() :], unique([*fields.items(), *_structured_data(data)]) if data else fields


def is_unmistakable(line: str) -> bool:
    """False if the prefix of a line may be ordinary text, as in `TIME backup failed: no space` or `name | size`.

    Syslog needs its priority, or two of three signs: a time as daemons write it, a process id, and names that do not
    read like a sentence. Compose needs the number of a replica, a time, or its padding in a line that is no table.
    """
    if not (match := PREFIX.match(line, 0, LINE_CHARACTERS)):
        return False
    if match["priority"] or match["process"]:
        return True
    if name := match["container"]:
        is_padded = line.startswith("  ", len(name)) and " | " not in line[match.end() :].partition("\n")[0]
        return bool(_REPLICA.fullmatch(name) or (name[0].islower() and (is_padded or ":" in match[0])))
    host, program = match["host"] or "", match["program"]
    if not program or _NOT_A_HOST.fullmatch(host):
        return False
    time = _OF_DAEMON.fullmatch(match["stamp"])
    is_of_daemon = bool(time and not (time["seconds"] and host.isalpha()))  # scripts print that with `date -Is`
    has_pid = bool(match["pid"]) or program in ("kernel", "sudo", "su")  # these never give theirs
    return (is_of_daemon and has_pid) or bool(
        (is_of_daemon or has_pid) and host and not _SENTENCE.fullmatch(f"{host} {program}")
    )


def _structured_data(data: str) -> list[tuple[str, str]]:
    """The parameters of `[origin ip="192.0.2.1"]` as `origin.ip`."""
    fields, element = [], ""
    for start, name, value in _ELEMENT.findall(data):
        element = start or element
        if name:
            fields.append((f"{element}.{name}", re.sub(r'\\([]"\\])', r"\1", value) if "\\" in value else value))
    return fields
