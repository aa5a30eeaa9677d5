"""Handles `GET /v1/formats`, which returns the configured line formats.

`threefold send --parse` needs them, because it parses lines before it sends them.
"""

from typing import Annotated

import falcon
import msgspec
from msgspec import Meta, Struct

from common.formats.lines.format_schema import FormatDescription
from facade.ingest.api.handler_dependencies import IngestServices


class FormatList(Struct, frozen=True):
    """The response to `GET /v1/formats`."""

    formats: Annotated[dict[str, FormatDescription], Meta(description="The tables of `[formats]` by name")]
    detect_formats: Annotated[bool, Meta(description="The setting `[storage] detect_formats`")] = False


def get(services: IngestServices, _request: falcon.Request, response: falcon.Response) -> None:
    catalog = services.sink.formats
    response.data = msgspec.json.encode(FormatList(dict(catalog.configured), catalog.detects))
