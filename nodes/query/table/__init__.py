"""Computes the tables that `common.query.plan` defines."""
