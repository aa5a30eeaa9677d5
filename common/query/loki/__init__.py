"""Lines that were pushed through Loki's API, and what LogQL's stages do with them. See DESIGN.md."""
