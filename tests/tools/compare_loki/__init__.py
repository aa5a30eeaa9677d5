"""Pushes the same streams to Loki and to Threefold, asks both the same queries, and compares the answers."""
