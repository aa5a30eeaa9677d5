"""The routes under `/v1/notes`. `common.error_tracking.error_notes` defines what is stored."""
