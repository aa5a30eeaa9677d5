"""Saved searches: named queries that are stored in the cluster, shown in the web UI, and owned by their author."""
