"""Loki's read API: requests and responses. The language is in `facade.loki.logql`."""
