"""The archive: history in a bucket. Importing this package loads obstore and pyarrow.

A node opens a `Bucket`, passes it to its journal as `remote`, and runs an `Archiver` with its `ArchiveLimits` and its
`ArchiveRole`. `restore_journal` makes a journal from a bucket alone. The modules of this package are private.
"""

from nodes.storage.archive.archiver import ArchiveLimits, Archiver, ArchiveRole
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.restore import restore_journal

__all__ = ["ArchiveLimits", "ArchiveRole", "Archiver", "Bucket", "restore_journal"]
