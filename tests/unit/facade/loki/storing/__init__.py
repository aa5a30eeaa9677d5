"""Tests of facade.loki.storing."""
