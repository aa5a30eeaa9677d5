"""Tests of common.cluster."""
