"""Collects the pages of a table from the replies of logging nodes, and starts again if another node takes over.

It does no I/O: the caller sends the requests.
"""

import secrets

from msgspec.structs import replace

from common.client.discovery import LOGGING
from common.errors import TableLimitError, UnavailableError
from common.query.protocol.tables import Answer, Tabulate, Tabulated

MOST_STARTS = 6  # limit on the computations of one table; each failover starts one


class TablePages:
    """The caller sends `request`, and passes each reply to `add`, until the table `is_complete`."""

    def __init__(self, request: Tabulate) -> None:
        job = secrets.randbits(63)
        self.request = replace(request, job=job, ticket=job)
        self.pages: list[Tabulated] = []
        self._starts = 0

    @property
    def is_complete(self) -> bool:
        return bool(self.pages) and len(self.pages) == self.pages[-1].pages

    @property
    def answer(self) -> Answer:
        return Answer(self.pages)

    def add(self, reply: Tabulated) -> None:
        """Store the page in a reply, and prepare the request for the next one.

        If the reply comes from a different computation (`run`), as after a failover, the earlier pages are discarded.

        Raises:
            TableLimitError: the node has refused the table.
            UnavailableError: too many computations have failed.
        """
        if reply.refusal:
            raise TableLimitError(reply.refusal)
        if reply.run != self.request.run:
            self.pages = []
            self._starts += 1

        # A page count of 0 means that the node is still computing, so the same page is requested again.
        if reply.pages:
            self.pages.append(reply)
        if self._starts > MOST_STARTS and not self.is_complete:
            raise UnavailableError(
                LOGGING, f"{MOST_STARTS} attempts at the table have failed; see the logs of the nodes"
            )
        self.request = replace(self.request, run=reply.run, page=len(self.pages))
