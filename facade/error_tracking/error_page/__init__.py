"""The page of an error, `GET /v1/error`. It is computed from the log for each request, and stores nothing."""
