"""The bodies of Loki's responses. Grafana parses them as a stream, so the order of the members matters."""

from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

_Success = Annotated[Literal["success"], Meta(description="Errors have another HTTP status")]


class LokiData(Struct, frozen=True, kw_only=True, rename="camel"):
    """The result of a LogQL query."""

    result_type: Annotated[Literal["streams", "matrix", "vector", "scalar"], Meta(description="What `result` lists")]
    encoding_flags: Annotated[list[str] | UnsetType, Meta(description="`categorize-labels` if it applies")] = UNSET
    result: Annotated[list[Any], Meta(description="Streams or series; for `scalar`, a time and a value")]


class LokiResult(Struct, frozen=True, kw_only=True):
    """The response to a LogQL query."""

    status: _Success
    # Before `data`, whose array is filled in last.
    warnings: Annotated[list[str] | UnsetType, Meta(description="Skipped values and approximate results")] = UNSET
    data: Annotated[LokiData, Meta(description="Lines or samples")]


class LokiList(Struct, frozen=True):
    """Label names, values of one label, or label sets."""

    status: _Success
    data: Annotated[list[str | dict[str, str]], Meta(description="In ascending order")]


class LokiStats(Struct, frozen=True):
    """Loki's estimate of the work for a query. Threefold makes none."""

    streams: Annotated[int, Meta(description="Always 0")] = 0
    chunks: Annotated[int, Meta(description="Always 0")] = 0
    entries: Annotated[int, Meta(description="Always 0")] = 0
    bytes: Annotated[int, Meta(description="Always 0")] = 0
