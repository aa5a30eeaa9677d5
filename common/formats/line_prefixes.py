"""Finds the prefix that syslog, Docker Compose, Heroku or a container runtime has put before a line, and parses it.

Examples are `Nov 24 08:00:00 web-1 sshd[7]: `, `api-1  | ` and `2026-11-24T08:00:00Z stdout F `. The difficulty is that
ordinary text can look the same: `TIME backup failed: no space` has no host `backup`. So a match of PREFIX is only a
candidate, and the functions here weigh the evidence for it. A prefix is *unmistakable* if it cannot be ordinary text.
"""

import re
from dataclasses import dataclass, field
from functools import lru_cache

from common.formats.key_value_pairs import LINE_CHARACTERS
from common.formats.lossless_values import unique
from common.text.lazy_regex import lazy_regex

_TIME = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:\d\d)"
_LOGGERS_TIME = r"\d{4}[-/]\d\d[-/]\d\d \d\d:\d\d:\d\d(?:[.,]\d+)?"  # of simple loggers, such as Go's
_TIME_AT_END = lazy_regex(rf"(?:{_TIME}|{_LOGGERS_TIME}) \Z")
_SYSLOG_TIME = r"[A-Z][a-z]{2} [ \d]?\d \d\d:\d\d:\d\d(?:\.\d+)?|\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-][\d:]+)"
_NAME, _VALUE = r'[^ \]="]{1,64}', r'[^"\\]*(?:\\.[^"\\]*)*'  # in the structured data of RFC 5424
_ELEMENT = lazy_regex(rf'\[({_NAME})| ({_NAME})="({_VALUE})"')
_RFC_5424 = (
    r"1 (?:-|\d[!-~]+) (?P<hostname>[!-~]+) (?P<app>[!-~]+) [!-~]+ (?P<msgid>[!-~]+) "
    rf'(?:(?:-|(?P<data>(?:\[[^ \]="]+(?: [^ \]="]+="{_VALUE}")* ?\])+))(?: |$))?'
    "\N{BYTE ORDER MARK}?"
)
_RFC_3164 = (  # also in the files of syslog daemons, and from journalctl
    rf"(?P<stamp>{_SYSLOG_TIME}) (?:(?:heroku|app)\[(?P<process>[A-Za-z][\w.-]*)\]: "
    r"|(?:(?P<host>[\w.:-]*[\w.-]) )?(?:(?P<program>[\w./()@+-]+)(?:(?P<pid>\[\d+\])[: ]|: |:$)"
    r"|(?P<title>[A-Z][a-z]\w*(?: [A-Z\d][\w.]*)+)\[\d+\]: ))"  # macOS has programs such as Google Chrome
)
_CEE = r"(?:@cee: ?)?"  # announces JSON to rsyslog
# Scans use this expression, too, so it must be valid for RE2. Rsyslog leaves the blank after a tag in the message.
PREFIX = lazy_regex(
    rf"(?:<(?P<priority>\d{{1,3}})>(?:{_RFC_5424}|(?P<tag>[\w./-]+)\[\d+\]: |)|)"
    rf"(?:{_RFC_3164}|(?P<container>[\w.-]+) +\| |)[ \t]{{0,4}}{_CEE}"
    rf"(?:(?P<time>{_TIME}) (?:(?P<stream>stdout|stderr) [FP] |)"  # by CRI runtimes, or `logs --timestamps`
    rf"|{_LOGGERS_TIME} |)",
    re.ASCII,
)
# How rsyslog writes and forwards a message of RFC 5424 without a process id. Many sentences have this form, too.
WITHOUT_COLON = lazy_regex(
    rf"(?:<(?P<bare_priority>\d{{1,3}})>)?(?P<bare_stamp>{_SYSLOG_TIME}) (?P<bare_host>[\w.:-]{{0,252}}[\w.-]) "
    rf"(?P<bare_program>[A-Za-z][\w./@+-]{{0,47}}) [ \t]{{0,4}}{_CEE}",
    re.ASCII,
)
# A line that starts otherwise has no prefix with fields, so all of it is the program's. This spares both expressions.
MAY_HAVE_PREFIX = lazy_regex(r"[<@]|[ \t]++[@\d]|[A-Z][a-z]{2} [ \d]|\d{4}-\d\d-\d\dT|[\w.-]++ ++\| ", re.ASCII)
# These RE2 patterns find at least the lines to which `names_in` gives a host, or any name. They also match the
# normalised texts that the search index has for those lines.
MAY_NAME_HOST = r"(?i)^(?:<\d+>|(?:[a-z]{3} +\d+ |\d+-\d+-\d+t)[\d:.z+-]+ (?:[^ ]+ )?[^ ]+(?:[\w. ]*\[\d+\]|:))"
MAY_NAME_SERVICE = rf"{MAY_NAME_HOST}|^[\w.-]+ +\| "
_FIELDS = ("host", "program", "process", "container", "time", "stream", "syslog.msgid")
_WITHOUT_PID = ("kernel", "sudo", "su")  # programs that never give their process id
_SEVERITIES = 8  # the priority of syslog is its facility times this, plus its severity
_FACILITIES = (
    *("kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"),
    *("ntp", "audit", "alert", "clock", *(f"local{number}" for number in range(8))),
)
_LEVELS = frozenset(("trace", "debug", "info", "notice", "warn", "warning", "error", "critical", "fatal"))
# A number, a short level, or the rest of a time.
_NOT_A_HOST = lazy_regex(r"[\d-]+|[A-Z]|TRC|DBG|INF|WRN|ERR|FTL|CRIT|SEVERE|PANIC|[AP]M|UTC|GMT|[A-Z]{1,2}[SDE]T")
_DAEMON_TIME = lazy_regex(r"[A-Z][^.]+(?:\.\d{6})?|.{19}(?:\.\d{6})?[+-].+")  # applications have Z or milliseconds
# Two words before a colon that rather belong to a sentence. They must be listed, because their endings do not tell:
# `staging named:` is a host and a program.
_SENTENCE = lazy_regex(
    r"(?:(?:start|stopp|runn|read|writ|load|sav|send|fetch|process|connect|check|skipp|creat|delet|remov|updat|upload"
    r"|download|finish|receiv|fail|us|wait|retry|copy)(?:ed|ing)|get|post|put|delete|no|not|new|cannot|invalid|unknown"
    r"|total|last|next|current|free|found|got|sent|disk|memory|cpu|user|job|task|step|request|connection|exit) .+"
    r"|\S+ (?:(?:fail|start|stopp|finish|complet|succeed|refus|deni|clos|creat|delet|sav|skipp|receiv|us|load|connect"
    r"|updat|chang|remov|abort|expir)ed|done|complete|ok|found|lost|sent|full|to|from|for|in|on|is|usage|status|state"
    r"|size|count|time|duration|result|code|name|id|path|file|dir|target|version|value|space|average|[\d.]+)",
    re.IGNORECASE,
)
# A machine's role and number. Other names may as well start a sentence, as in `sha256 mismatch` or `localhost refused`.
_NUMBERED_MACHINE = lazy_regex(r"(?:[a-z]+-){0,2}(?:web|www|app|db|srv|server|host|vm|mail|ip)-?\d[a-z\d.-]*")
# The names that count as hosts in what syslog has written or sent. A file or a logger has dots, too.
_USUAL_HOST = lazy_regex(
    r"(?!(?:worker|thread|pool|process|job|task|step|req|request|order|user|item|batch|run|port|eth|http|ipv|[sv])"
    r"[-_]?\d)[a-z][a-z-]*\d[a-z\d-]*"
    r"|[a-z][a-z\d.-]*\.(?:com|org|net|io|dev|cloud|lan|local|localdomain|internal|home|corp|example|test|de|uk|fr|nl)"
    r"|[a-z-]*host|debian|ubuntu|raspberrypi"
)
# Further words that start a sentence, or stand second in one.
_MORE_SENTENCES = lazy_regex(
    r"(?:the|an?|all|this|power|link|fan|port|interface|system|service|login|session|config\w*|[a-z]{3,}(?:ed|ing)) .+"
    r"|\S+ (?:an?|the|of|at|by|as|and|not|has|was|are|will|up|down|ready|last|message|get|post|put|delete|head"
    r"|(?!named)[a-z]{3,}ed|(?:start|stopp|runn|listen|load|connect|process|wait|retry|send)ing)",
    re.IGNORECASE,
)
_REPLICA = lazy_regex(r"[a-z][\w.-]*[-_]\d{1,3}")
# RE2 patterns by which scans find the first of `program_lines` for most lines. It follows a USUAL_PREFIX, unless that
# has a LEVEL_AS_HOST. What may have any other prefix, or be JSON, matches MAY_ENCLOSE or MAY_LACK_COLON.
USUAL_PREFIX = (
    r"^(?:(?:[A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d|\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{6})?[+-]\d\d:\d\d)"
    rf" [a-z][\w.-]* [\w./-]+\[\d+\]: |{_TIME} std(?:out|err) [FP] |{_REPLICA.pattern} +\| )"
)
LEVEL_AS_HOST = rf"^(?:{_SYSLOG_TIME}) (?i:{'|'.join(sorted(_LEVELS))}) "
LEADING_TIME = rf"^(?:{_TIME}|{_LOGGERS_TIME}) "
MAY_ENCLOSE = (
    rf"^(?:$|[\s\pZ\pC{{]|<\d|@cee:|[\w.-]+ +\| |{_RFC_3164}|{_TIME} std|(?:{_TIME}|{_LOGGERS_TIME}) [\s\pZ\pC]*\{{)"
)
MAY_LACK_COLON = f"^{WITHOUT_COLON.pattern}"
KNOWN_HOSTS = 1_000  # limit on the names that are learnt from one source


@dataclass(slots=True)
class Hosts:
    """What is known about the machines in the prefixes of one source of lines.

    Attributes:
        names: those that are certainly machines.
        is_syslog: whether a syslog daemon has written the source; None if nothing tells, as for an upload.
    """

    names: set[str] = field(default_factory=set)
    is_syslog: bool | None = None

    def learn(self, host: str, line: str) -> None:
        """Remember the host of a line, unless it may be an ordinary word."""
        if host not in self.names and len(self.names) < KNOWN_HOSTS and certain_host(line):
            self.names.add(host)


NO_HOSTS = Hosts()  # is never changed


def split_prefix(line: str, hosts: Hosts = NO_HOSTS) -> tuple[str, dict[str, str]]:
    """Split a line into the text after the prefix of syslog or a container runtime, and that prefix's fields.

    `Nov 24 08:00:00 web-1 sshd[7]: ok` gives "ok" and {"host": "web-1", "program": "sshd"}. A line without a prefix is
    returned unchanged, with no fields. A level, as in `ERROR | x`, is not a prefix.
    """
    if line[:1] == "{":
        return line, {}

    # Some syslog daemons write `TIME host program text`, without a colon. That form has its own pattern.
    bare = _without_colon(line, hosts)
    if bare:
        fields = {"host": bare["bare_host"], "program": bare["bare_program"]}
        return line[bare.end() :], fields | _priority_fields(bare["bare_priority"], has_program=True)

    match = PREFIX.match(line, 0, LINE_CHARACTERS)
    if not match or not match.end():  # every part of PREFIX is optional, so it also matches nothing
        return line, {}

    # `hostname`, `app`, `msgid` and `data` come from RFC 5424, and `host`, `program` and `pid` from RFC 3164. `tag` is
    # a program right after the priority, and `title` one with spaces, such as "Google Chrome". `process` is Heroku's,
    # `container` is Compose's, and `time` and `stream` are a container runtime's.
    priority, hostname, app, msgid, data, tag, _, process, host, program, pid, title, container, time, stream = (
        match.groups()
    )
    if _is_false_match(priority, host, program, container, has_pid=bool(pid)):
        return line, {}
    # The syslog formats have their own groups for the host and the program. The order is that of _FIELDS.
    values = (hostname or host, app or tag or program or title, process, container, time, stream, msgid)
    fields = {name: value for name, value in zip(_FIELDS, values, strict=True) if value and value != "-"}
    if priority:
        fields |= _priority_fields(priority, has_program=bool(app or program))
    if data:
        fields = unique([*fields.items(), *_structured_data(data)])
    return line[match.end() :], fields


def program_lines(line: str, hosts: Hosts = NO_HOSTS) -> list[str]:
    """Return the possible readings of what the program itself wrote in a line, with the most likely one first.

    The readings are the line with and without its prefix. If the prefix is doubtful, the whole line comes first. If the
    prefix ends with a timestamp, a reading that keeps it is added, because the program probably wrote it.
    """
    if not MAY_HAVE_PREFIX.match(line):
        return [line]
    rest, fields = split_prefix(line, hosts)
    if len(rest) == len(line):
        return [line]

    # A prefix that is only a timestamp was probably written by the program itself.
    if fields.keys() <= {"time"}:
        return [line, rest] if fields else [line]
    inner = [rest]
    prefix_end = len(line) - len(rest)
    may_end_with_time = not line.endswith(": ", 0, prefix_end)  # This spares most lines the slow search.
    if may_end_with_time and (time := _TIME_AT_END.search(line, 0, prefix_end)):
        inner.insert(0, line[time.start() :])
    if "container" in fields and "syslog.severity" in fields and (match := PREFIX.match(line)):
        # Behind syslog's prefix, `word | ` is more likely the program's own column than Docker Compose's prefix.
        inner.insert(0, line[match.start("container") :])
    is_certain_prefix = "stream" in fields or is_unmistakable(line, hosts)
    return [*inner, line] if is_certain_prefix else [line, *inner]


def sender_fields(prefix: dict[str, str]) -> dict[str, str]:
    """Return a copy of a prefix's fields, without `container` if the prefix has a syslog priority.

    After a syslog prefix, `word | ` is a column of the program's own line, and not Docker Compose's name for a
    container.
    """
    fields = prefix.copy()
    if "syslog.severity" in fields:
        fields.pop("container", None)
    return fields


def names_in(line: str) -> tuple[str | None, str | None]:
    """The service (the container, or else the program) and the host that the prefix of a line names.

    Both are None unless the prefix is unmistakable.
    """
    match = PREFIX.match(line, 0, LINE_CHARACTERS)
    return _names_of(match) if match else (None, None)


def certain_host(line: str) -> str | None:
    """Return the host in a line's prefix if it is certainly a machine's name, or else None.

    That requires a prefix that no sentence resembles, such as `TIME host program[7]:`.
    """
    match = PREFIX.match(line, 0, LINE_CHARACTERS)
    if not match:
        return None
    _, host = _names_of(match)
    if not host:
        return None
    if match["hostname"]:  # RFC 5424 has a fixed place for it
        return host

    # Otherwise a process id or a syslog priority must show that it is a prefix. `title` is a program name with spaces,
    # which always has a process id. Programs such as `kernel` never give one.
    names_process = match["pid"] or match["title"] or match["program"] in _WITHOUT_PID
    follows_priority = match["priority"] and not host.istitle()  # a capitalised word rather starts a sentence
    if (names_process or follows_priority) and not _reads_like_sentence(f"{host} -"):
        return host
    return None


def is_unmistakable(line: str, hosts: Hosts = NO_HOSTS) -> bool:
    """False if the prefix of a line may be ordinary text, as in `TIME backup failed: no space` or `name | size`.

    Syslog needs its priority, or two of three signs: a time as daemons write it, a process id, and names that do not
    read like a sentence. Compose needs the number of a replica, a time, or its padding in a line that is not a table.
    """
    if not MAY_HAVE_PREFIX.match(line):
        return False
    if _without_colon(line, hosts):
        return True
    return bool((match := PREFIX.match(line, 0, LINE_CHARACTERS)) and _is_unmistakable(match))


def may_lack_colon(line: str) -> bool:
    """False if the prefix of a line does not depend on which hosts are known."""
    return bool(WITHOUT_COLON.match(line))


def names_host(match: re.Match[str], hosts: Hosts) -> bool:
    """Check whether the two words after the time in a match of WITHOUT_COLON are really a host and a program.

    `Nov 24 08:00:00 web-1 nginx started` has such a prefix, but `Nov 24 08:00:00 backup has finished` does not. `hosts`
    says which machines are already known, and whether a syslog daemon wrote the lines.
    """
    priority, stamp, host, program = match.group("bare_priority", "bare_stamp", "bare_host", "bare_program")
    has_cookie = "@cee:" in match[0]  # rsyslog's marker before JSON

    if has_cookie or host in hosts.names:
        is_host = host not in ("stdout", "stderr")
    else:
        is_host = _looks_like_host(host, stamp, hosts, has_priority=bool(priority))
    if not is_host or _is_false_match(priority, host, program, None, has_pid=False):
        return False
    if has_cookie:
        return True

    # The second word is not a program if it only begins the name of one, as in `Google Chrome[7]:`.
    with_colon = PREFIX.match(match.string, 0, LINE_CHARACTERS)
    if with_colon and with_colon["title"]:
        return False
    return not _reads_like_sentence(f"- {program}")


def _looks_like_host(word: str, timestamp: str, hosts: Hosts, *, has_priority: bool) -> bool:
    """Guess whether the word after a line's timestamp is a host name, as "web-1" is in `Nov 24 08:00:00 web-1 ...`.

    The less the line looks like syslog, the more the word itself must look like a host.
    `has_priority` says that the line begins with a syslog priority such as `<13>`. `hosts.is_syslog` says whether a
    syslog daemon wrote these lines, and is None if that is unknown.
    """
    if has_priority:  # RFC 3164 has the host here, but some devices leave it out
        # `_reads_like_sentence` judges a host and a program together, and "-" stands for an unknown program.
        is_ordinary_word = word.istitle() or _NOT_A_HOST.fullmatch(word) or _reads_like_sentence(f"{word} -")
        return bool(_USUAL_HOST.fullmatch(word)) or not is_ordinary_word

    # Without a priority, there is a host only if a syslog daemon may have written the line, in its notation of time.
    is_from_other_program = hosts.is_syslog is False
    if is_from_other_program or not _DAEMON_TIME.fullmatch(timestamp):
        return False
    if _NUMBERED_MACHINE.fullmatch(word):  # such as `web-1`
        return True
    # Other usual names, such as `ubuntu`, count only if the lines are known to come from syslog.
    return bool(hosts.is_syslog and _USUAL_HOST.fullmatch(word))


def _names_of(match: re.Match[str]) -> tuple[str | None, str | None]:
    """Return the service and the host in a match of PREFIX, or (None, None) unless the prefix is unmistakable."""
    priority, hostname, app, _, _, tag, _, _, host, program, pid, title, container, _, _ = match.groups()
    if _is_false_match(priority, host, program, container, has_pid=bool(pid)) or not _is_unmistakable(match):
        return None, None

    # Each form of prefix has its own group: Compose (`container`), RFC 5424 (`app`, `hostname`), RFC 3164 (`program`,
    # `host`), a program right after the priority (`tag`), and one with spaces (`title`).
    service = container or app or tag or program or title
    return service, hostname or host


def _without_colon(line: str, hosts: Hosts) -> re.Match[str] | None:
    match = WITHOUT_COLON.match(line, 0, LINE_CHARACTERS)
    return match if match and names_host(match, hosts) else None


@lru_cache(maxsize=256)
def _reads_like_sentence(words: str) -> bool:
    """True if two words are rather a part of a sentence than a host and a program. "-" stands for an unknown word."""
    return bool(_SENTENCE.fullmatch(words) or _MORE_SENTENCES.fullmatch(words))


def _priority_fields(priority: str | None, *, has_program: bool) -> dict[str, str]:
    """Decode a syslog priority, such as the 13 of `<13>`, into the fields `syslog.severity` and `syslog.facility`."""
    if not priority:
        return {}
    facility, severity = divmod(int(priority), _SEVERITIES)
    fields = {"syslog.severity": str(severity)}
    # The facility 0 counts only in a line that names its program. A service of systemd prints a bare severity, as in
    # `<3>failed`, which would otherwise look like the kernel's.
    if facility or has_program:
        fields["syslog.facility"] = _FACILITIES[facility]
    return fields


@lru_cache(maxsize=256)
def _is_false_match(
    priority: str | None, host: str | None, program: str | None, container: str | None, *, has_pid: bool
) -> bool:
    """Check whether something that looks like a syslog or Compose prefix is ordinary text, given its parts.

    It is if its priority is out of range, if it has only a word before a colon (`TIME note: x`), or if a name in it is
    a level (`ERROR | x`).
    """
    if priority:
        return int(priority) >= _SEVERITIES * len(_FACILITIES)
    names = filter(None, (host, None if has_pid else program, container))
    return bool(program and not host and not has_pid) or not _LEVELS.isdisjoint(map(str.lower, names))


def _is_unmistakable(match: re.Match[str]) -> bool:
    """Check whether a match of PREFIX is certainly a prefix, and cannot be the start of ordinary text.

    A syslog priority or Heroku's prefix is enough. Docker Compose and syslog without a priority need further evidence.
    """
    if match["priority"] or match["process"]:  # `<13>` of syslog, or `app[web.1]:` of Heroku
        return True

    if match["container"]:
        return _is_compose_prefix(match)

    # Syslog without a priority needs two of three signs: a daemon's time, a process id, and plausible names.
    host = match["host"] or ""
    program = match["program"] or match["title"]
    if not program or _NOT_A_HOST.fullmatch(host):
        return False
    has_daemon_time = bool(_DAEMON_TIME.fullmatch(match["stamp"]))
    has_pid = bool(match["pid"] or match["title"]) or program in _WITHOUT_PID
    if has_daemon_time and has_pid:
        return True
    if not has_daemon_time and not has_pid:
        return False
    return bool(host) and not _begins_sentence(f"{host} {program}")


def _is_compose_prefix(match: re.Match[str]) -> bool:
    """Check whether the `name | ` in a match of PREFIX is certainly Docker Compose's, and not a row of a table."""
    container = match["container"]
    if _REPLICA.fullmatch(container):  # such as api-1
        return True
    line = match.string
    prefix = match[0]
    has_time = ":" in prefix  # as with `docker compose logs --timestamps`
    # Compose pads the names to one width. So does a table, but that has further bars.
    is_padded = line.startswith("  ", len(container)) and " | " not in line[match.end() :].partition("\n")[0]
    return container[0].islower() and (is_padded or has_time)


@lru_cache(maxsize=256)
def _begins_sentence(words: str) -> bool:
    return bool(_SENTENCE.fullmatch(words))


def _structured_data(data: str) -> list[tuple[str, str]]:
    """Parse the structured data of RFC 5424 into pairs: `[origin ip="192.0.2.1"]` gives the name `origin.ip`."""
    fields, element = [], ""

    # Each match is either the start of an element, such as `[origin`, or one pair within the current element.
    for start, name, value in _ELEMENT.findall(data):
        element = start or element
        if name:
            fields.append((f"{element}.{name}", re.sub(r'\\([]"\\])', r"\1", value) if "\\" in value else value))
    return fields
