"""Assembles and runs each kind of node. A process imports only the modules for its own kind and engine."""
