"""Lists the internal topics that may hold marks.

Releases 0.9.0 and 0.10.0 store a mark with an environment, excepted kinds or releases in a second topic. Both read any
mark from either topic, so today all marks are written to the first. Such a mark moves there when it is next changed.
"""

from common.client.replicated_objects import ObjectKind
from common.error_tracking.marks.mark_storage import MARKS, MarkEntry

NARROW_MARKS = ObjectKind("_narrow_marks", MarkEntry, is_tombstone=MARKS.is_tombstone)
MARK_STORES = (MARKS, NARROW_MARKS)
