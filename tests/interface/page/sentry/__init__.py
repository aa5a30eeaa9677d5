"""The page of an event that came through Sentry's protocol."""
