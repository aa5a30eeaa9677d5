"""The Python client and its logging handler."""
