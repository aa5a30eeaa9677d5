"""The list of errors, `GET /v1/errors`. The page, the command line, the Python client and MCP only print it."""
