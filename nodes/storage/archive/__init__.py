"""The archive, which keeps a cluster's history in a bucket. Importing this package loads obstore and pyarrow.

A node opens a `Bucket`, passes it to its journal as `remote`, and runs an `Archiver` with its `ArchiveLimits` and its
`ArchiveRole`. The modules of this package are private.

One node, the *uploader*, encodes the messages that the archive lacks as Parquet *objects*, and stores them in the
bucket. It then creates the next *manifest*, a numbered file that lists the change. Creating one fails if it exists, so
two uploaders cannot both succeed. Every node reads the manifests in order and *adopts* their objects: in one
transaction it hides those messages in its own files, and shows them in the objects instead.

- The *head* is the state of the archive after one manifest. Its *vector* says which records the archive has.
- A *slot* is the numbered place of one object. A manifest fills new slots, and empties those whose objects it replaces.
- A *pending* slot is one that a node has read, but not adopted. It is *held up* if a damaged segment prevents that.
- A *copy* is an object's content on a node's disk. *Trimming* deletes copies above the node's limit.
- The *spool* is one small file with the newest messages of *quiet* topics, which are too small for objects.
- A *checkpoint* combines all manifests up to a certain one.
"""

from nodes.storage.archive.archiver import ArchiveLimits, Archiver, ArchiveRole
from nodes.storage.archive.bucket import Bucket

__all__ = ["ArchiveLimits", "ArchiveRole", "Archiver", "Bucket"]
