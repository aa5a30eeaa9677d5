"""Loki's API. Start with `routes`. The language is in `logql`, and `storing` stores what is pushed."""
