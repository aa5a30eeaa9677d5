"""Records OpenTelemetry spans if an endpoint is configured and the extra `otel` is installed.

Otherwise these functions record nothing. The request context carries a trace from process to process.
"""

import contextlib
import os
from collections.abc import Mapping
from typing import TYPE_CHECKING

from common.errors import FatalError
from common.extras import install_hint
from common.telemetry import request_context

if TYPE_CHECKING:
    from common.telemetry.spans import SpanRecorder

_NO_SPAN = contextlib.nullcontext()
_recorder: "SpanRecorder | None" = None
ENDPOINT = "OTEL_EXPORTER_OTLP_ENDPOINT"  # an environment variable of the OpenTelemetry specification


def configure(service: str, environ: Mapping[str, str] = os.environ) -> None:
    """Record spans and send them to the URL in the environment variable ENDPOINT, if it is set.

    Raises:
        FatalError: ENDPOINT is set, and the packages are not installed.
    """
    if ENDPOINT not in environ:
        return
    try:  # imported here, because OpenTelemetry would take a tenth of the start of every process
        from common.telemetry.spans import SpanRecorder  # noqa: PLC0415
    except ImportError as error:
        raise FatalError(f"{ENDPOINT} is set, but the `otel` extra is not installed: {install_hint('otel')}") from error
    global _recorder  # noqa: PLW0603 (OpenTelemetry's provider is global, too)
    _recorder = SpanRecorder(service)


def is_recording() -> bool:
    return _recorder is not None


def start_request(
    name: str, request_id: str | None, traceparent: str | None, tracestate: str | None
) -> contextlib.ExitStack | None:
    """Start a span and make the request context of these headers current; returns the argument for `end_request`."""
    if not _recorder:
        request_context.set_current(request_context.from_headers(request_id, traceparent, tracestate))
        return None
    return _recorder.start_request(name, request_id, traceparent, tracestate)


def end_request(open_span: contextlib.ExitStack | None, status: int) -> None:
    """End the span of a request that was answered with this HTTP status; None: no span was started."""
    if _recorder and open_span:
        _recorder.end_request(open_span, status)


def server_span(name: str) -> contextlib.AbstractContextManager[None]:
    """A server span around handling a request of another process, a child of the span in the request context."""
    return _recorder.server_span(name) if _recorder else _NO_SPAN


def client_span(name: str, address: str) -> contextlib.AbstractContextManager[None]:
    """A client span around a request to another process, a child of the current span."""
    return _recorder.client_span(name, address) if _recorder else _NO_SPAN
