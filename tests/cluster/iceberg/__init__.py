"""The export to Iceberg from real clusters."""
