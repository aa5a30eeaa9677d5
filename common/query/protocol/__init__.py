"""The wire messages of queries: searches, counts, samples and tables."""
