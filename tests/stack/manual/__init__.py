"""Follows the examples of the manual, on a machine with the logs of the stack. See tests/stack/test_manual.py."""
