"""The read-only Model Context Protocol server of `threefold mcp`, through which coding agents query the log.

`tools` defines what an agent can ask, `size_limited_results` limits the size of each answer, and `server` connects them
to the SDK.
"""
