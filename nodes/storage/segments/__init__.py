"""Blocks and Parquet files: their formats, their one reader interface, and the catalog that lists them.

A *segment* is an immutable set of messages of one topic. Its *tier* says where it is: a *block* in SQLite, a *file* on
the disk, or an *object* in the bucket. `catalog` has an entry for each, with its bounds and a *mask* of the rows that
are still visible. `reader_interface.Reader` is the interface to all tiers, and `file_state_across_threads.Segments`
holds the folder and the caches.

- A file is ordered by id, and divided into *row groups*, the unit of decoding.
- A *part* is a series of row groups with one search index. Only large files have more than one.
- A *span* is a range of one origin's sequence numbers in which a segment has records.
- A read never waits for the bucket. It raises NotFetchedError, and is repeated when `bucket_range_reads` has
  fetched the bytes.
"""
