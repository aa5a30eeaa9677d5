"""Derives the labels under which Loki's API shows a record. LogQL's stages are in `common.query.loki`."""
