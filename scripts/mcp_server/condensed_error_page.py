"""Condenses the page of an error for a coding agent, whose results have a limited size.

It keeps what helps to fix the bug: the application's frames with their source lines, and the nearest related lines.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter

from scripts.client.search import Json
from scripts.mcp_server.size_limited_results import ToolResult, shortened

VALUES = 10  # in each list, such as that of releases, routes or marks
FRAMES = 15  # of one exception
MESSAGE_CHARACTERS = 1_500
TEXT_CHARACTERS = 300  # of a field, a frame, an exception's message or a related line


def result_of(page: Json, link: str) -> ToolResult:
    """Build the result of the tool `error` from a response of `GET /v1/error`.

    The page shows one message of the error in full (the occurrence). The result's items are the lines that were logged
    around that message. If not all of them fit, the nearest are kept, and shown in the order of the log.
    """
    details = _summary(page)
    left_out = ["The answer is partial; see `notes`."] if page["approximate"] else []

    lines: list[Json] = []
    related = page["related"]
    occurrence = page["occurrence"]
    if occurrence:
        details["occurrence"] = _occurrence(occurrence)
        details["related"] = {"by": related["by"], "query": related["query"]}
        if related.get("is_page_view"):
            details["related"]["note"] = "The trace is a whole page view, so an earlier failure may be unrelated."
        related_ids = [message["id"] for message in related["messages"]]
        occurrence_index = related_ids.index(occurrence["message"]["id"])
        lines = [_line(message, offset=index - occurrence_index) for index, message in enumerate(related["messages"])]
        left_out.append("Library frames and long texts are left out where marked. `context` shows the message.")
    return ToolResult(
        name="lines",
        items=sorted(lines, key=lambda line: abs(line["offset"])),
        details=details,
        link=link,
        has_more=bool(related and related["more"]),
        advice="They are the nearest. Pass `related.query` to `search` for more.",
        left_out=left_out,
        sort_key=itemgetter("offset"),
    )


def _summary(page: Json) -> Json:
    """Return the general facts of an error's page, without the empty ones, and with long lists shortened."""
    facts = ("title", "kind", "service", "state", "query", "occurrences", "messages", "first", "last", "users")
    summary = {name: page[name] for name in (*facts, "trend", "notes") if page.get(name) not in (None, [])}
    places = ("releases", "environments", "hosts", "callers", "routes", "remote_hosts", "browsers")
    for name in (*places, "sources", "marks"):
        if page.get(name):
            summary[name] = shortened(page[name], characters=TEXT_CHARACTERS, members=VALUES)
    return summary | notes_of(page)


def notes_of(error: Json) -> Json:
    """Return the member `error_notes` for the page or the row of an error, or {} if nobody has written a note."""
    notes = [{name: note[name] for name in ("text", "author", "time")} for note in error.get("error_notes", ())]
    return {"error_notes": notes[:VALUES]} if notes else {}


def _occurrence(occurrence: Json) -> Json:
    """Condense one occurrence of an error for an agent: its message, its exceptions, and values such as its release.

    `older` and `newer` are the ids of the neighbouring occurrences. Empty members are left out.
    """
    message = occurrence["message"]
    exceptions = [
        {
            "type": exception["type"],
            "message": shortened(exception["message"], TEXT_CHARACTERS),
            "frames": shortened(list(_frames(exception["frames"])), TEXT_CHARACTERS, FRAMES),
        }
        for exception in (occurrence["stack"]["exceptions"] if occurrence["stack"] else ())
    ]
    brief = {
        "id": message["id"],
        "time": message["time"],
        **occurrence["values"],
        "older": occurrence["older"],
        "newer": occurrence["newer"],
        "exceptions": exceptions,
        "msg": shortened(message["msg"], MESSAGE_CHARACTERS),
        "fields": shortened(message.get("fields", {}), TEXT_CHARACTERS),
    }
    return {name: value for name, value in brief.items() if value}


def _frames(frames: Sequence[Json]) -> Iterator[Json | str]:
    """Yield the stack frames, with each run of library frames replaced by a text that counts them.

    If no frame belongs to the application, all frames are kept. Members that are None are left out.
    """
    has_app_frames = any(frame["in_app"] for frame in frames)
    for in_app, group in groupby(frames, key=itemgetter("in_app")):
        run = list(group)
        if has_app_frames and not in_app:
            yield f"[… {len(run)} of libraries left out]"
        else:
            for frame in run:
                yield {name: value for name, value in frame.items() if value is not None}


def _line(message: Json, offset: int) -> Json:
    """Condense a related log message. `offset` is its distance in lines from the error, negative if before it."""
    brief: Json = {name: message[name] for name in ("id", "time", "service", "level") if name in message}
    text = shortened(message.get("text", message["msg"]), TEXT_CHARACTERS)
    cause = {"cause": message["error"]["summary"]} if "error" in message else {}
    return {"offset": offset, **brief, "msg": text, **cause}
