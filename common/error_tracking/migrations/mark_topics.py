"""Lists the internal topics that may hold marks.

Releases 0.9.0 and 0.10.0 store a mark with an environment, excepted kinds or releases in a second topic. Both read any
mark from either topic, so today such a mark is written to the first, and moves there when it is next changed. They
neither read nor compact LIMITED_MARKS, so its marks hide nothing after a rollback, and apply again after an upgrade.
"""

from common.client.replicated_objects import ObjectKind
from common.error_tracking.marks.mark_storage import LIMITED_MARKS, MARKS, MarkEntry

NARROW_MARKS = ObjectKind("_narrow_marks", MarkEntry, is_tombstone=MARKS.is_tombstone)
MARK_STORES = (MARKS, NARROW_MARKS, LIMITED_MARKS)
