"""The notes from which a line is restored as it was pushed to Loki's API. Start with `layouts`."""
