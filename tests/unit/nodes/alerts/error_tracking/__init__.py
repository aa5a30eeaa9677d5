"""Tests of nodes.alerts.error_tracking."""
