"""Finds the problems of a source that must be fixed at its sender: a wrong time zone, encoding or service name.

`GET /v1/sources` shows the result as a *remedy*, which is advice with the settings to apply. These remedies are not
tables in `[formats]`, because such a table would apply to all files of a service, on all machines.
"""

import functools
import glob
import re
import shlex
from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Literal

from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.site_name_from_path import named_folders, site_of
from common.query.conditions.condition_tree import Builtin
from common.query.records.service_and_host import COLLECTOR_HOST, source_of
from common.query.values.text_normalisation import NOT_UTF8_NOTE
from common.text.bytes_to_text import WINDOWS_1252
from facade.analysis.log_sources.parsing_remedies import (
    COLLECTOR_SERVICE,
    Remedy,
    SourceSample,
    again_command,
    collected_path,
    example_of,
    given_service,
    toml_string,
)
from facade.analysis.log_sources.reparse_sample_lines import SampledLine
from facade.ingest.parsing.format_from_source_name import CONTAINER_FIELDS

LEAST_SHIFTED = 2  # A single line may be late by chance, such as that of a query which took an hour.
SOURCES_FILE = "/etc/threefold/sources.toml"  # as `threefold setup` writes it
APP_FIELD = "app"
FORMATS_WITH_PARTS = ("nextcloud",)  # In their lines, `app` is known to name a part of the program.

_DATE_IN_PATH = re.compile(r"(?<!\d)20\d\d(?:[-_./]?\d\d){1,5}(?!\d)")


def misdated_lines(lines: Sequence[SampledLine]) -> list[SampledLine]:
    """Return the dated lines of the first host whose times seem to be read in the wrong zone, or [].

    A host counts if its newest LEAST_SHIFTED dated lines all have the same time zone error.
    """
    by_host = defaultdict[object, list[SampledLine]](list)
    for line in lines:
        if line.has_time or line.shift:
            by_host[line.stored_fields.get(COLLECTOR_HOST)].append(line)
    for dated in by_host.values():
        shifts = [line.shift for line in dated[:LEAST_SHIFTED]]  # A sample has the newest line first.
        if shifts[0] and shifts.count(shifts[0]) == LEAST_SHIFTED:
            return dated
    return []


def zone_remedy(source: SourceSample) -> Remedy | None:
    """Advise setting the sender's time zone if the sample has misdated lines. Otherwise return None."""
    line = next(iter(misdated_lines(source.lines)), None)
    if not line or not line.shift:
        return None

    # `ahead_minutes` is the error of the stored time, and `offset_minutes` the zone that would correct it. Spell the
    # zone as an offset, such as -03:30.
    ahead_minutes, offset_minutes = line.shift
    hours, minutes = divmod(abs(offset_minutes), 60)
    zone = f"{'-' if offset_minutes < 0 else '+'}{hours:02}:{minutes:02}" if offset_minutes else "UTC"

    distance = f"{abs(ahead_minutes) / 60:g} h"
    if ahead_minutes < 0:
        advice = f"New lines are dated {distance} before they were written, so searches of recent times miss them."
    else:
        advice = f"New lines show a time {distance} in the future, so they get the time of their arrival instead."
    advice += f" Their times seem to be in {zone}. If the program follows summer time, name its zone instead."
    advice += _instruction(line, f"--tz={zone}", f"tz={zone}")

    # The command that reads the file again is "" if there is none, and must then stay empty.
    command = again_command(line)
    return _remedy(
        "zone", advice, source, line, toml_line=f'tz = "{zone}"', command=command and f"{command} --tz={zone}"
    )


def encoding_remedy(source: SourceSample) -> Remedy | None:
    """Advise naming the encoding, if the newest sampled line with other characters than ASCII was not UTF-8."""
    line = next((line for line in source.lines if not f"{line.text}{line.stored_fields}".isascii()), None)
    if not line or NOT_UTF8_NOTE not in line.stored_fields:
        return None
    advice = (
        "Some lines are not UTF-8, and were read as Windows-1252 (cp1252). If they are garbled, searches and masks miss"
        " their words. Name their encoding, such as gbk, shift_jis or cp1251, in place of cp1252."
    )
    if collected_path(line):
        advice += _instruction(line, "--encoding NAME", parameter="")
    else:
        advice += " Send them with --encoding NAME, or with Content-Type: text/plain; charset=NAME."
    command = again_command(line)  # It takes the encoding from the collector's options.
    return _remedy(
        "encoding", advice, source, line, toml_line=f'encoding = "{WINDOWS_1252}"', command=command, is_important=False
    )


def service_remedy(source: SourceSample, services: Collection[str]) -> Remedy | None:
    """The advice to set one service name, if the field `app` splits one program's log into several services.

    `services` are all those that occur in the source's file or container.
    """
    if not source.lines:
        return None

    # Choose the name to propose: that of the format if its `app` is known to name a part of the program, and otherwise
    # the service that the collector has given.
    line = source.lines[0]
    fields = line.stored_fields
    format_has_parts = fields.get(FORMAT_FIELD) in FORMATS_WITH_PARTS
    name = str(fields[FORMAT_FIELD] if format_has_parts else fields.get(COLLECTOR_SERVICE, ""))

    # Give advice only if `app` really divides the log, and the name is simple and not one of the services already.
    is_divided = APP_FIELD in source_of(Builtin.SERVICE, "", fields) and (format_has_parts or len(services) > 1)
    if not is_divided or not re.fullmatch(r"[\w.-]+", name) or name.lower() in map(str.lower, services):
        return None

    listed_services = ", ".join(service[:40] for service in sorted(services)[:5])
    advice = (
        f"The field {APP_FIELD} names the service of each line ({listed_services}), so @service={name} misses them."
    )
    advice += f" If these are parts of one program, give its new lines one service. They keep {APP_FIELD}."
    advice += _instruction(line, f"--field service={name}", f"field.service={name}")
    return _remedy(
        "service", advice, source, line, toml_line=f'fields = {{ service = "{name}" }}', is_important=format_has_parts
    )


def site_remedy(source: SourceSample, paths_of_service: Collection[str]) -> Remedy | None:
    """Advise naming a log's service after its site or folder, such as `shop`, instead of a guess such as `laravel`.

    `paths_of_service` are all files that have this service. The advice is important if an unrelated one is among them.
    Otherwise only a framework's log gets it. Return None unless the service is the collector's guess.
    """
    if not source.lines:
        return None
    line = source.lines[0]
    path = collected_path(line)
    # `source_of` returns the field from which the service was taken. The collector puts its guess into this one.
    is_guessed = COLLECTOR_SERVICE in source_of(Builtin.SERVICE, "", line.stored_fields)
    is_of_container = any(name in line.stored_fields for name in CONTAINER_FIELDS)
    if not path or not is_guessed or is_of_container:
        return None

    other_owners = {_owner_of(other) for other in paths_of_service if other.startswith("/")} - {_owner_of(path)}
    name = _proposed_service(path, source.service, other_owners)
    if not name or name.lower() == source.service.lower():
        return None

    if other_owners:
        names = ", ".join(sorted("/".join(owner)[-40:] or "unnamed" for owner in other_owners)[:5])
        advice = f"Other sites ({names}) have the same service, so an error of one counts as known for all of them."
    else:
        advice = "Every site with this framework would get the same service."
    advice += f" Name the new lines after this site, {name}. Rules then report its errors once more, as new ones,"
    advice += " and marks and [formats] that name the old service no longer apply."
    field = shlex.quote(f"service={name}")
    advice += _instruction(line, flag=f"--field {field}", parameter="")  # The collector needs no URL parameter.
    toml_line = f"fields = {{ service = {toml_string(name)} }}"
    return _remedy("service", advice, source, line, toml_line=toml_line, is_important=bool(other_owners))


@functools.lru_cache(maxsize=16_384)  # It is computed for each file, once for each source of its service.
def _owner_of(path: str) -> tuple[str, ...]:
    """Return the names of the folders that say whose log a file is. Related files have the same ones."""
    site = site_of(path)
    return named_folders("/".join(path.split("/")[: site.depth + 1]) + "/" if site else path)


def _proposed_service(path: str, service: str, other_owners: Collection[tuple[str, ...]]) -> str:
    """Return a name that tells a log from those of `other_owners`, or "" if it needs none or its path offers none."""
    owner = _owner_of(path)
    site = site_of(path)
    if site and not any(other[-1:] == owner[-1:] and site.name == owner[-1] for other in other_owners):
        return site.name
    if not other_owners:
        return ""
    distinctive = [folder for folder in owner if not all(folder in other for other in other_owners)]
    if not distinctive:
        return ""
    # The old name stays a part of the new one, because a site may have further logs, such as that of a worker.
    return "-".join(dict.fromkeys([*distinctive, site.name if site else service]))


@functools.lru_cache(maxsize=16_384)  # It is computed for each source, once for each site.
def glob_for_any_date(path: str) -> str:
    """Return a glob pattern for a file that also matches tomorrow's file, if the path has a date.

    For example, `laravel-2026-11-24.log` gives `laravel-????-??-??.log`.
    """
    return _DATE_IN_PATH.sub(lambda date: re.sub(r"\d", "?", date[0]), glob.escape(path))


def _instruction(line: SampledLine, flag: str, parameter: str) -> str:
    """The sentences that say where to apply an option: in our collector's sources file, or at another sender."""
    if not collected_path(line):
        return f" Add that to the options with which the lines are sent: {flag}, or ?{parameter}."
    return (
        f" On {line.stored_fields[COLLECTOR_HOST]}, put this source before the first [[source]] of {SOURCES_FILE}."
        " It takes the file from its present source, so copy that one's other keys too, such as `drop` and `fields`."
        " Then run `sudo systemctl restart threefold-collect`."
        f" If you start the collector yourself, use its --sources file, or {flag} if that suits all its logs."
    )


def _remedy(
    kind: Literal["zone", "service", "encoding"],
    advice: str,
    source: SourceSample,
    line: SampledLine,
    *,
    toml_line: str,
    command: str = "",
    is_important: bool = True,
) -> Remedy:
    """Build a Remedy that is applied at the sender. `toml_line` is the TOML line that makes the change.

    If our collector read the line from a file, the remedy includes a `[[source]]` table for that file with this line.
    The table keeps the file's topic and, unless the remedy changes that, its service.
    """
    pattern = glob_for_any_date(collected_path(line))
    table = ["[[source]]", f"patterns = [{toml_string(pattern)}]", toml_line]
    if line.topic:
        table.append(f"topic = {toml_string(line.topic)}")
    if kind != "service" and (service := given_service(line)):
        table.append(f"fields = {{ service = {toml_string(service)} }}")
    return Remedy(
        kind=kind,
        advice=advice,
        config="",
        format=line.reading.format,
        example=example_of(line),
        query=source.query,
        command=command,
        is_important=is_important,
        collector_config="\n".join([*table, ""]) if pattern else "",
        levels={},
    )
