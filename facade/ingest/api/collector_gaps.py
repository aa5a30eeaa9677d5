"""Tells collectors how much of their lines the log has, and names in the status the gaps that they report.

Only a collector can know of its gap, so it reports that here. Each report is a replicated object, so every host shows
it, also after a run with `--once` has ended. A collector repeats its report, and one that is gone is forgotten after a
week.
"""

import asyncio
import contextlib
import shlex
from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence

from msgspec import Struct
from prometheus_client.core import Metric

from common import ids
from common.client.discovery import LOGGING
from common.client.replicated_objects import ObjectKind, new_version
from common.errors import PeerError, RequestError, ServiceError, UnavailableError
from common.protocol.admin import Report
from common.protocol.log_message import VectorEntry
from common.protocol.requests_and_replies import Ping, State, Status
from common.protocol.status_diagnosis import Diagnosis
from common.rpc.client import ask
from common.telemetry.metrics import Timing
from common.text.plurals import counted
from common.topics import GAPS_TOPIC
from facade.auth.read_position_encryption import Seal
from facade.client import replicated_objects
from facade.client.client import Client
from facade.ingest.protocols.collector_receipts import GapReport, ReportedGap
from facade.status.status_collection import ANSWER_S
from facade.status.warning_types import Concern

PING_S = 3.0
RENEW_MS = 86_400_000  # An unchanged report is stored again after this time, so that it does not expire.
MAX_COLLECTORS = 5_000  # Any writer can report, so the table needs a limit.
SHOWN_COLLECTORS = 20  # The status only counts further ones.
HOST_CHARACTERS = 253
SERVICE_STATE = "/var/lib/threefold-collect"  # the state folder of the collector that `threefold setup` installs


class GapEntry(Struct, frozen=True, tag="gap"):
    """The latest report of the collector `name`."""

    name: str
    version: str
    host: str
    folder: str
    gap: ReportedGap | None


# Every entry is treated as a tombstone, so it expires a week after it was stored.
GAPS = ObjectKind(GAPS_TOPIC, GapEntry, is_tombstone=lambda _: True)


def held_records(client: Client, origins: Sequence[int]) -> dict[int, int] | None:
    """Return how many records of each origin the log has. One listed node suffices, as it has all acknowledged ones.

    Returns None if the log may be incomplete, because a missing host may still bring the rest, or if no node
    tells. Raises UnavailableError.
    """
    ping = Ping(session=tuple(VectorEntry(origin, 0) for origin in origins))
    is_any_ready = False
    for address in client.detector.suspects_last(client.connection.addresses(LOGGING)):
        with contextlib.suppress(PeerError):
            status = ask(client.transport, address, ping, Status, timeout_s=PING_S)
            if status.held is not None:
                return None if status.missing_nodes else dict(status.held)
            is_any_ready |= status.state is State.READY
    if is_any_ready:
        return None
    raise UnavailableError(LOGGING, "no logging node is ready")


def lost_numbers(held: Mapping[int, int], sealed: Sequence[tuple[int, int]], seal: Seal) -> list[int]:
    """Given pairs of an origin and a sealed number, return those numbers whose records the log lacks.

    A number that no known key opens counts as lost. The log keeps the key with its first token, so a wipe or the
    restore of an earlier backup removes the key together with all records for which it has sealed a receipt.
    """
    lost = []
    for origin, sealed_number in sealed:
        number = seal.opened_number(origin, sealed_number)
        if origin in held and (number is None or number > held[origin]):
            lost.append(sealed_number)
    return lost


def store_report(client: Client, report: GapReport, host: str, timing: Timing) -> None:
    """Store a collector's report, unless the log already says the same. Raises ServiceError."""
    entries = replicated_objects.read(client, GAPS, timing)
    now_ms = ids.now_ms()
    earlier = entries.get(report.collector)
    if earlier:
        is_recent = now_ms - ids.time_ms(earlier.version) < RENEW_MS
        if earlier.gap == report.gap and (is_recent or not report.gap):
            return
    elif not report.gap or sum(not GAPS.has_expired(entry, now_ms) for entry in entries.values()) >= MAX_COLLECTORS:
        return
    entry = GapEntry(report.collector, new_version(earlier), host[:HOST_CHARACTERS], report.folder, report.gap)
    replicated_objects.write(client, GAPS, entry, timing)


class CollectorGaps:
    """The `StatusPart` that names each collector whose lines the log lacks."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._entries: list[GapEntry] = []
        self._reading: asyncio.Future[None] | None = None

    def begin(
        self, _messages_nodes: Collection[str], _listed: Container[str]
    ) -> Callable[[Mapping[str, Report]], None]:
        return self._refresh

    def why_not_safe(self) -> str:
        return ""

    def warnings(self) -> Iterator[str]:
        now_ms = ids.now_ms()
        gaps = [(entry, entry.gap) for entry in self._entries if entry.gap and not GAPS.has_expired(entry, now_ms)]
        for entry, gap in gaps[:SHOWN_COLLECTORS]:
            yield _warning(entry, gap)
        if further := len(gaps[SHOWN_COLLECTORS:]):
            yield f"further collectors report gaps in the log: {counted(further, 'collector')}"

    def follow(self, diagnosis: Diagnosis) -> None:
        """The diagnosis does not matter here."""

    def metrics(self) -> Iterator[Metric]:
        return iter(())

    def _refresh(self, reports: Mapping[str, Report]) -> None:
        """Read the collectors' reports if there are any. A slow read goes on in the background."""
        if not any(report.has_gap_reports for report in reports.values()):
            if any(report.state is State.READY for report in reports.values()):
                self._entries = []
        elif not self._reading or self._reading.done():
            self._reading = self._client.scheduler.started(self._read)
            with contextlib.suppress(TimeoutError):
                self._client.scheduler.wait(self._reading, ANSWER_S)

    def _read(self) -> None:
        with contextlib.suppress(ServiceError, RequestError):  # The status already says that the log cannot be read.
            entries = replicated_objects.read(self._client, GAPS, Timing()).values()
            self._entries = sorted(entries, key=lambda entry: (entry.host, entry.folder))


def _warning(entry: GapEntry, gap: ReportedGap) -> Concern:
    """Describe a gap and its command. Any writer can report, so only the folder of `setup` is named with sudo."""
    host, folder = _printable(entry.host) or "an unknown host", _printable(entry.folder)
    command = f"threefold collect --refill --state {shlex.quote(folder)}"
    how = f"`sudo {command}` there" if folder == SERVICE_STATE else f"`{command}` there, as the collector's user"
    first, last = (ids.text_of_ms(1_000 * time_s) for time_s in (gap.from_s, gap.until_s))
    return Concern(
        f"the log lacks lines that the collector on {host} sent from {first} to {last}, as after a restore: run {how}",
        f"the gap of the collector on {host} in {folder}",
        f"Run {how}. With --no-refill instead of --refill, the gap stays and this warning ends.",
    )


def _printable(text: str) -> str:
    return "".join(character if character.isprintable() and character != "`" else "?" for character in text)
