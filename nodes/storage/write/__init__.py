"""What a commit does with records: aliases, idempotency keys, erasures and cut-offs."""
