"""Tests that need only the HTTP interface. They run against a real host with one logging node."""
