"""The HTTP handlers that store messages, one module for each protocol. `facade.ingest` does the work."""
