"""Reads the exceptions and breadcrumbs of an event, which are stored in the structure of Sentry's protocol.

Both `facade.sentry` and the page of an error use this. It is outside the adapter, so that stored events stay readable
without that.
"""
