"""The path from a body to the logging nodes, for any format and any listener. Start with `sink`."""
