"""The client of earlier releases, which programs may import; new ones use `threefold.Client` (docs/python.md)."""

import contextlib
import json
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, AnyStr, Protocol

from common import batches, files
from common.errors import FatalError
from scripts.client import Client, Error
from scripts.client import client as defaults
from scripts.client.keys import new_key

BATCH_MESSAGES, BATCH_BYTES = defaults.BATCH_MESSAGES, defaults.BATCH_BYTES
PAUSE_S = 0.5  # before the first retry
LINE_BYTES = 262_144  # four times the longest message: a longer line is not sent
TRIES_S = 10.0  # for which `follow` waits for a server

Message = dict[str, Any]  # id, time, msg, and perhaps fields and node


class ApiError(FatalError):
    """Raised when no server can be reached, or one refuses a request; the text is the reason."""


class Destination(Protocol):
    """Where lines of JSON are sent: a Client, or a dry run."""

    def store(
        self, lines: Iterable[bytes], *, are_records: bool = False, may_repeat: bool = True
    ) -> Iterator[dict[str, Any]]:
        """See `Client.store`."""


class Api:
    """Messages as dictionaries with `id`, `time` and `msg`. The arguments are those of `Client`.

    Other keywords are ignored, as in 0.1.0.
    """

    def __init__(
        self,
        urls: str | Sequence[str] = "",
        token: str = "",
        *,
        url: str | Sequence[str] = "",
        ca_file: str | os.PathLike[str] | None = None,
        pause_s: float = PAUSE_S,
        sleep: Callable[[float], object] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
        **_ignored: object,
    ) -> None:
        self._new_client = partial(
            Client, urls or url, token, ca_file=ca_file, proxy_loopback=False, pause_s=pause_s, sleep=sleep, clock=clock
        )
        with own_errors():
            self._client = self._new_client(retry_s=0.0)
            self._follower = self._new_client(retry_s=TRIES_S * pause_s / PAUSE_S)

    def close(self) -> None:
        self._client.close()
        self._follower.close()

    def send(
        self,
        lines: Sequence[str | bytes] = (),
        *,
        texts: Sequence[str | bytes] = (),
        first: int = 0,
        fields: Mapping[str, str] | None = None,
        retry_s: float = 0.0,
    ) -> list[dict[str, Any]]:
        """Store messages. The result of each has its id and time, or a `message` if it is not stored.

        Args:
            lines: the messages, as text or in UTF-8.
            texts: another name of `lines`.
            first: the number of the first one in the whole input, for the `index` of those that are not stored.
            fields: of each message.
            retry_s: how long to send a request again, with keys, so that none is stored twice.
        """
        encoded = [line.encode(errors="surrogatepass") if isinstance(line, str) else line for line in lines or texts]
        with own_errors(), self._new_client(retry_s=retry_s) as client:
            results = stored(client, encoded, fields or {}, may_repeat=retry_s > 0)
            return [
                result | {"index": first + at} if "message" in result else result for at, result in enumerate(results)
            ]

    def page(self, query: Mapping[str, str]) -> list[dict[str, Any]]:
        """The first messages of a query, at most its `limit`."""
        with own_errors():
            return list(self._client.find(query, int(query.get("limit", "100"))))

    def everything(self, query: Mapping[str, str]) -> Iterator[dict[str, Any]]:
        """Yield all messages of a query."""
        with own_errors():
            yield from self._client.find(query)

    def table(self, query: Mapping[str, str]) -> dict[str, Any]:
        """The `columns` and `rows` for the parameters of `/v1/table`."""
        with own_errors():
            return self._client.find_table(query)

    def follow(
        self, after: str, search: Mapping[str, str] | None = None, *, shown: Iterable[str] = ()
    ) -> Iterator[dict[str, Any]]:
        """Yield the messages after the id `after`, except those in `shown`, and then new ones as they arrive."""
        left_out = set(shown)
        with own_errors():
            events = self._follower.events(after, search)  # takes the position now

        def messages() -> Iterator[Message]:
            with own_errors():
                yield from (message for message in events if message["id"] not in left_out)

        return messages()

    def get(self, message_id: str) -> dict[str, Any]:
        """The message with an id."""
        with own_errors():
            return self._client.message(message_id)

    def cluster(self) -> dict[str, Any]:
        """The state of the cluster."""
        with own_errors():
            return self._client.cluster()


def query(fields: Iterable[str] = (), **given: str | None) -> dict[str, str]:
    """Query parameters from `fields` (each NAME=VALUE) and the others; `since` and `until` become `from` and `to`."""
    names = {"since": "from", "until": "to"}
    parameters = {names.get(name, name): value for name, value in given.items() if value is not None}
    return parameters | {f"field.{name}": value for name, value in field_options(fields).items()}


def field_options(given: Iterable[str]) -> dict[str, str]:
    """Fields by name, each given as NAME=VALUE; raises ApiError if one has another form."""
    found: dict[str, str] = {}
    for field in given:
        name, equals, found[name] = field.partition("=")
        if not (name and equals):
            raise ApiError(f"--field must be NAME=VALUE, not {field}")
    return found


def batched(lines: Iterable[AnyStr] = (), *, texts: Iterable[AnyStr] | None = None) -> Iterator[list[AnyStr]]:
    """Yield the lines in batches of at most BATCH_MESSAGES and BATCH_BYTES; `texts` is their earlier name."""
    return batches.batched(lines if texts is None else texts, len, max_bytes=BATCH_BYTES, max_items=BATCH_MESSAGES)


def stored(
    client: Destination, lines: Sequence[bytes], fields: Mapping[str, str], *, may_repeat: bool
) -> Iterator[dict[str, Any]]:
    """Store messages, each a line in UTF-8; yield the id and time of each, or a `message` if it is not stored.

    Those that may be sent again have keys, so that none is stored twice.
    """
    errors = [
        f"the line has {LINE_BYTES} bytes or more, which exceeds the message size limit"
        if len(line) >= LINE_BYTES
        else "the line " + reason
        if (reason := files.why_no_text(line))
        else ""
        for line in lines
    ]
    more = {"fields": dict(fields)} if fields else {}
    sent = (
        json.dumps({"msg": line.decode(), **more, **({"key": new_key()} if may_repeat else {})}).encode() + b"\n"
        for line, error in zip(lines, errors, strict=True)
        if not error
    )
    results = client.store(sent, may_repeat=may_repeat)
    for error in errors:
        yield {"message": error} if error else next(results)


@contextlib.contextmanager
def own_errors() -> Iterator[None]:
    """Turn the errors of the client into ApiError, whose text a command prints."""
    try:
        yield
    except (Error, ValueError) as error:
        raise ApiError(str(error)) from error
