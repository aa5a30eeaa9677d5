"""Readings (`common.query.loki.readings`) of the records from Loki's push route, for whole columns and from indexes."""
