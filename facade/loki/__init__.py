"""Loki's API. Start with `routes`. The language is in `logql`, and `facade.ingest` stores what is pushed."""
