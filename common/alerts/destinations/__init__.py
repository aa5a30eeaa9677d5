"""The kinds of destinations, and what they are sent. `common.config` validates by them, and `nodes.alerts` delivers."""
