"""Examples for the parts of nodes.alerts.conditions, without an evaluator or a log."""
