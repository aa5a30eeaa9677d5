"""Tests with the real SDKs of OpenTelemetry."""
