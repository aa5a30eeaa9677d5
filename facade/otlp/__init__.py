"""The OpenTelemetry protocol (OTLP) over HTTP. Start with `routes` and `handlers`."""
