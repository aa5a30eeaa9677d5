"""Tests of ingestion; tests/DESIGN.md explains the three folders."""
