"""Logs whose local times are ambiguous, and the times that are stored for them."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from common import ids

BERLIN = ZoneInfo("Europe/Berlin")
SET_BACK = datetime(2025, 10, 26, 1, tzinfo=UTC)  # from 03:00 to 02:00
LAYOUTS = {
    "text": "{0:%Y-%m-%d %H:%M:%S} INFO line {1}",
    "syslog": "{0:%b %d %H:%M:%S} web1 shop[7]: line {1}",
    "json": '{{"time":"{0:%Y-%m-%d %H:%M:%S}","msg":"line {1}"}}',
    "logfmt": 'time="{0:%Y-%m-%d %H:%M:%S}" level=info msg="line {1}"',
    "nginx": "{0:%Y/%m/%d %H:%M:%S} [error] 7#7: *1 line {1}",
}


def at(*minutes):
    return [SET_BACK + timedelta(minutes=minute) for minute in minutes]


def ns(moment):
    return int(moment.timestamp()) * 10**9


def log_of(moments, layout="text", first=0):
    lines = (LAYOUTS[layout].format(moment.astimezone(BERLIN), number) for number, moment in enumerate(moments, first))
    return "".join(f"{line}\n" for line in lines).encode()


def stored_times(http):
    """The time of each stored line, in the order of the file."""
    messages = http.simulate_get("/v1/messages", params={"limit": 1_000}).json["messages"]
    messages.sort(key=lambda message: int(message["msg"].rpartition("line ")[2].rstrip('"')))
    return [datetime.fromtimestamp(ids.time_ms(message["id"]) // 1_000, UTC) for message in messages]
