"""The interface through which a feature adds to the status of the cluster."""

from collections.abc import Callable, Collection, Container, Iterator, Mapping
from typing import Protocol

from prometheus_client.core import Metric

from common.protocol.admin import Report
from common.protocol.status_diagnosis import Diagnosis


class StatusPart(Protocol):
    """A feature's part of the status. Its verdict, warnings and metrics are those of the last collection."""

    def begin(self, messages_nodes: Collection[str], listed: Container[str]) -> Callable[[Mapping[str, Report]], None]:
        """Start to ask in the background, given the addresses of the messages nodes and of all listed processes.

        Returns: a function that takes the reports of the logging nodes, and waits for this part's answers.
        """

    def why_not_safe(self) -> str:
        """The reason why the cluster is not safe; "" if this part knows none."""

    def warnings(self) -> Iterator[str]: ...

    def follow(self, diagnosis: Diagnosis) -> None:
        """Take note of the latest diagnosis, without waiting. A running facade calls this every second."""

    def metrics(self) -> Iterator[Metric]: ...
