"""What a facade adds to `common.client`: blocking calls, batching, divided scans and shared followers."""
