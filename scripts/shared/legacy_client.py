"""The Python client of earlier releases, kept for programs that import it as `scripts.api`.

New programs use `threefold.Client`; see docs/use/python.md.
"""

import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, AnyStr
from urllib.parse import urlsplit

from common.flow_control import batches
from scripts.client import Client, sending
from scripts.client import client as defaults
from scripts.shared.client_calls import ApiError as ApiError  # noqa: PLC0414
from scripts.shared.client_calls import field_options as field_options  # noqa: PLC0414
from scripts.shared.client_calls import own_errors, stored
from scripts.shared.client_calls import query as query  # noqa: PLC0414

BATCH_MESSAGES, BATCH_BYTES = defaults.BATCH_MESSAGES, defaults.BATCH_BYTES
PAUSE_S = 0.5  # before the first retry
LINE_BYTES = sending.LINE_BYTES
TRIES_S = 10.0  # for which `follow` waits for a server

Message = dict[str, Any]  # id, time, msg, and perhaps fields and node


class Api:
    """Messages as dictionaries with `id`, `time` and `msg`. The arguments are those of `Client`.

    Other keywords are ignored, as in 0.1.0. `address` is the HOST:PORT of the server that is asked first.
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

        url_parts = urlsplit(self._client._connection.url)
        self.address = f"{url_parts.hostname}:{url_parts.port or (443 if url_parts.scheme == 'https' else 80)}"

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
        # A lone surrogate passes here, so that only its own line is refused.
        encoded = [line.encode(errors="surrogatepass") if isinstance(line, str) else line for line in lines or texts]
        with own_errors(), self._new_client(retry_s=retry_s) as client:
            results = list(stored(client, encoded, fields or {}, may_repeat=retry_s > 0))
        for index, result in enumerate(results, first):
            if "message" in result:
                result["index"] = index
        return results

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


def batched(lines: Iterable[AnyStr] = (), *, texts: Iterable[AnyStr] | None = None) -> Iterator[list[AnyStr]]:
    """Yield the lines in batches of at most BATCH_MESSAGES and BATCH_BYTES; `texts` is their earlier name."""
    return batches.batched(lines if texts is None else texts, len, max_bytes=BATCH_BYTES, max_items=BATCH_MESSAGES)


# Earlier releases had these constants here. Only other programs still read them.
AGAIN = (408, 429, 500, 502, 503, 504)
AGAIN_MS = 60_000
IDLE_S = 60.0
KNOWN_IDS = 10_000
LONGEST_PAUSE_S = 5.0
TRIES = 20
