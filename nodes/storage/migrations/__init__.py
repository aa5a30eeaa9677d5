"""Converts the journals and backups of every release to today's form. No other part of storage names a release.

A journal passes through `journal_upgrade` when it is opened, within the transaction of the opening, so a crash leaves
it as it was. A backup is restored by opening a copy of it as a journal. Segment files are never converted, because
archives and backups keep them; their readers branch on the version numbers that the files carry.
"""
