"""The views that explain a log: changes, comparisons and sources. Start with `routes`."""
