"""Tests of common.client."""
