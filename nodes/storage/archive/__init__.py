"""History in object storage; nodes/storage/DESIGN.md explains the protocol."""
