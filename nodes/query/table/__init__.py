"""Computes the tables that `common.query.table.plan` defines."""
