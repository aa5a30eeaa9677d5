"""Defines the SQLite tables of a journal and its format numbers.

An *incarnation* is a random number that identifies one run of a node. It is the *origin* of the records that the node
accepts in that run, which it numbers in *sequence*. Ids are stored as text. BLOBs would make the journal smaller, but
commits slower.
"""

import re
import sqlite3

from nodes.storage.db.metadata_tables import meta, meta_number
from nodes.storage.value_types import KIND_RULES, RECORD_COLUMNS, RecordColumn

FORMAT_1 = "1"  # messages numbered by arrival, without origins and sequences
# A journal names the lowest format whose programs can read it. A new table does not raise it, nor does a new column,
# which `create_missing` adds to existing journals.
FORMAT = "3"
ERASURE_FORMAT = "4"  # of a journal with an erasure: programs of format 3 would store its message again
SEGMENT_FORMAT = "5"  # of one with segments or implied claims: earlier programs would miss messages or keys
BLOCK_FORMAT = "6"  # of one with blocks, which earlier programs would take for missing segments
# Of one with topics, pending removals, or segments without `id_hashes`, which earlier programs would misread.
DEFERRED_FORMAT = "7"
PACKED_FORMAT = "8"  # of one with pages of erasures, which earlier programs would miss
FORMATS = (FORMAT, ERASURE_FORMAT, SEGMENT_FORMAT, BLOCK_FORMAT, DEFERRED_FORMAT, PACKED_FORMAT)

ALL_TIERS = "all"  # the row of `totals` that counts all messages, also those in rows
ROWS = "row"  # the tier of rows in `topic_totals`
HAS_TOPICS = "has_topics"  # in `meta` from the first record with a topic on, which format 6 would take for `default`
INDEX_VERSION = 3 + KIND_RULES  # of search indexes, in the column `has_index`
LACKS_INDEX = f"has_index < {INDEX_VERSION}"
# In `meta` if a program of format 6 has listed a segment without a row in `segment_states`.
LACKS_STATES = "lacks_states"
ERASURE_PAGES = "erasure_pages"  # in `meta`: the number of pages of erasures
ROW_BYTES = 120  # what a row takes in the file besides its text, fields and key
INDEXES_DEFAULT = "indexes_default"  # in `meta` if the journal has the DEFAULT_ROW_INDEXES
STEM_CHARACTERS = 13  # of an id, which are its time

# The tables from `hours` to `meta` share a sector with the root of the schema, without which a repair cannot read them
# anyway.
SCHEMA = (
    # The digest is the sum of the checksums: below 2**63 for up to 2**31 messages.
    """CREATE TABLE IF NOT EXISTS hours (hour INTEGER PRIMARY KEY, messages INTEGER NOT NULL,
        digest INTEGER NOT NULL)""",
    # The sums of each tier of `segments`, and under the name ALL_TIERS the sum of `hours`; see _TRIGGERS.
    """CREATE TABLE IF NOT EXISTS totals (tier TEXT PRIMARY KEY, segments INTEGER, messages INTEGER, size_bytes INTEGER,
        visible_bytes INTEGER, content_bytes INTEGER) WITHOUT ROWID""",
    # The same for each topic, and as the tier ROWS its rows. The rows of `default` are left out, to spare commits.
    """CREATE TABLE IF NOT EXISTS topic_totals (topic TEXT, tier TEXT, segments INTEGER, messages INTEGER,
        size_bytes INTEGER, visible_bytes INTEGER, content_bytes INTEGER, PRIMARY KEY (topic, tier)) WITHOUT ROWID""",
    # `target` is the incarnation whose records are removed; `pending` is 1 until no row or block has any. `bound` is
    # an id, then a space and the topic unless that is `default`. Either form compares with ids like the id alone.
    """CREATE TABLE IF NOT EXISTS cutoffs (origin INTEGER, sequence INTEGER, target INTEGER NOT NULL,
        upto INTEGER NOT NULL, bound TEXT NOT NULL, pending INTEGER NOT NULL, PRIMARY KEY (origin, sequence))
        WITHOUT ROWID""",
    "CREATE TABLE IF NOT EXISTS checksums (name TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID",
    "CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID",
    # `number` represents the incarnation in the other tables; `address` is the node that drew it, "" if unknown; `upto`
    # is its entry of the version vector; `guard` is `incarnation - upto` unless the row is damaged.
    """CREATE TABLE IF NOT EXISTS incarnations (number INTEGER PRIMARY KEY, incarnation INTEGER NOT NULL UNIQUE,
        address TEXT NOT NULL DEFAULT '', upto INTEGER NOT NULL DEFAULT 0, guard INTEGER)""",
    # `create_missing` adds any further column of Record. AUTOINCREMENT: arrival numbers are never reused, because
    # followers remember the last one that they have read.
    """CREATE TABLE IF NOT EXISTS messages (arrival INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT NOT NULL UNIQUE,
        msg TEXT NOT NULL, key TEXT, origin INTEGER NOT NULL, sequence INTEGER, crc INTEGER NOT NULL,
        term INTEGER NOT NULL DEFAULT 0, fields TEXT NOT NULL DEFAULT '', arrived_ms INTEGER NOT NULL DEFAULT 0)""",
    "CREATE INDEX IF NOT EXISTS messages_by_origin ON messages (origin, sequence)",
    # Records whose message was already stored by another record.
    """CREATE TABLE IF NOT EXISTS aliases (origin INTEGER, sequence INTEGER, id TEXT NOT NULL,
        term INTEGER NOT NULL, PRIMARY KEY (origin, sequence)) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS aliases_by_id ON aliases (id)",
    # The topics of aliases, except for `default`. Format 6 inserts into `aliases` by position, so it lacks them.
    """CREATE TABLE IF NOT EXISTS alias_topics (origin INTEGER, sequence INTEGER, topic TEXT NOT NULL,
        PRIMARY KEY (origin, sequence)) WITHOUT ROWID""",
    """CREATE TABLE IF NOT EXISTS keys (key TEXT PRIMARY KEY, id TEXT, digest TEXT, made_s REAL,
        term INTEGER NOT NULL DEFAULT 0) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS keys_by_age ON keys (made_s)",
    # The ids of aliases that were merged into a message with the same key and content.
    """CREATE TABLE IF NOT EXISTS twins (origin INTEGER, sequence INTEGER, id TEXT NOT NULL,
        arrived_ms INTEGER NOT NULL, PRIMARY KEY (origin, sequence)) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS twins_by_id ON twins (id)",
    # Ids that were merged into an unknown message, which may have been erased since. Nothing adds to this table.
    "CREATE TABLE IF NOT EXISTS superseded (id TEXT PRIMARY KEY) WITHOUT ROWID",
    # Records that erase a message. Retention keeps them, because a backup of any age may have the message.
    """CREATE TABLE IF NOT EXISTS erasures (origin INTEGER, sequence INTEGER, id TEXT NOT NULL,
        PRIMARY KEY (origin, sequence)) WITHOUT ROWID""",
    """CREATE TABLE IF NOT EXISTS erased_keys (id TEXT PRIMARY KEY, key TEXT NOT NULL, made_ms INTEGER NOT NULL,
        fingerprint TEXT NOT NULL) WITHOUT ROWID""",
    # The topics of erased messages, except for `default`.
    "CREATE TABLE IF NOT EXISTS erased_topics (id TEXT PRIMARY KEY, topic TEXT NOT NULL) WITHOUT ROWID",
    "CREATE INDEX IF NOT EXISTS erased_by_key ON erased_keys (key)",
    "CREATE INDEX IF NOT EXISTS cutoffs_by_target ON cutoffs (target)",
    # This index makes the merges and erasures of keyed messages independent of how long a replica was away.
    "CREATE INDEX IF NOT EXISTS messages_by_key ON messages (key, term, arrived_ms) WHERE key IS NOT NULL",
    # See nodes.storage.segments.catalog. `origin` is the incarnation here, as in the files.
    """CREATE TABLE IF NOT EXISTS segments (name TEXT PRIMARY KEY, size_bytes INTEGER, footer_crc INTEGER,
        length INTEGER, content_bytes INTEGER, first_id TEXT, last_id TEXT, first_arrival INTEGER, last_arrival INTEGER,
        first_key TEXT, last_key TEXT, keyed INTEGER, last_key_ms INTEGER, messages INTEGER, mask BLOB,
        urgent INTEGER)""",
    "CREATE INDEX IF NOT EXISTS segments_by_first_id ON segments (first_id, last_id)",
    "CREATE INDEX IF NOT EXISTS segments_by_last_id ON segments (last_id, first_id)",
    "CREATE INDEX IF NOT EXISTS segments_by_arrival ON segments (last_arrival)",
    "CREATE INDEX IF NOT EXISTS segments_by_key_time ON segments (last_key_ms)",
    """CREATE TABLE IF NOT EXISTS spans (origin INTEGER, after INTEGER, upto INTEGER, segment TEXT,
        PRIMARY KEY (origin, upto, segment)) WITHOUT ROWID""",
    """CREATE TABLE IF NOT EXISTS segment_hours (segment TEXT, hour INTEGER, messages INTEGER, digest INTEGER,
        PRIMARY KEY (segment, hour)) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS segment_hours_by_hour ON segment_hours (hour)",
    # See nodes.storage.segments.compressed_sqlite_blocks.
    "CREATE TABLE IF NOT EXISTS blocks (name TEXT PRIMARY KEY, header BLOB, packed BLOB)",
    # See nodes.storage.archive.manifest_state. `name` is the object in the last manifest, and `listed` the one in
    # `segments`.
    """CREATE TABLE IF NOT EXISTS slots (number INTEGER PRIMARY KEY, name TEXT NOT NULL, pending BLOB,
        listed TEXT NOT NULL DEFAULT '', kept BLOB, moving INTEGER NOT NULL DEFAULT 0)""",
    "CREATE INDEX IF NOT EXISTS pending_slots ON slots (number) WHERE pending IS NOT NULL",
    "CREATE INDEX IF NOT EXISTS erasures_by_id ON erasures (id)",
    "CREATE INDEX IF NOT EXISTS pending_cutoffs ON cutoffs (target) WHERE pending",
    "CREATE INDEX IF NOT EXISTS spans_by_segment ON spans (segment)",
    "CREATE INDEX IF NOT EXISTS slots_by_object ON slots (listed)",
    "CREATE INDEX IF NOT EXISTS slots_by_name ON slots (name)",
    # More columns of `segments`. Format 6 inserts into that table by position, so it cannot have them.
    """CREATE TABLE IF NOT EXISTS segment_states (name TEXT PRIMARY KEY, newest_arrival INTEGER NOT NULL,
        stale INTEGER NOT NULL, has_claims INTEGER NOT NULL) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS recent_segments ON segment_states (newest_arrival, stale, has_claims)",
    "CREATE INDEX IF NOT EXISTS stale_segments ON segment_states (name) WHERE stale",
    "CREATE INDEX IF NOT EXISTS segments_without_claims ON segment_states (name) WHERE NOT has_claims",
    # See nodes.storage.value_types.Unresolved.
    """CREATE TABLE IF NOT EXISTS unresolved (id TEXT PRIMARY KEY, key TEXT, made_ms INTEGER NOT NULL,
        is_erased INTEGER NOT NULL) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS unresolved_by_key ON unresolved (key, made_ms, is_erased)",
    # See nodes.storage.segments.sealed_idempotency_keys.
    """CREATE TABLE IF NOT EXISTS claim_pages (number INTEGER PRIMARY KEY, last_ms INTEGER NOT NULL,
        size_bytes INTEGER NOT NULL, crc INTEGER NOT NULL, data BLOB NOT NULL)""",
    "CREATE INDEX IF NOT EXISTS claim_pages_by_age ON claim_pages (last_ms, size_bytes)",
    "CREATE INDEX IF NOT EXISTS empty_hours ON hours (hour) WHERE messages = 0",
    "CREATE INDEX IF NOT EXISTS spans_by_start ON spans (origin, after)",
    "CREATE INDEX IF NOT EXISTS spans_by_width ON spans (origin, length(upto - after), after)",
    # No query needs these. They are second copies, by which SQLite's integrity check finds damage.
    "CREATE INDEX IF NOT EXISTS alias_topics_copy ON alias_topics (topic)",
    "CREATE INDEX IF NOT EXISTS meta_copy ON meta (value)",
    "CREATE INDEX IF NOT EXISTS addresses_copy ON incarnations (address)",
)
# Derived from the name, so that it is also right in the rows that format 6 inserts; see catalog.Tier.
_TIER = "TEXT AS (CASE WHEN name LIKE '+%' THEN 'block' WHEN name LIKE 'history/%' THEN 'object' ELSE 'file' END)"
_SUFFIX = "substr({0}, instr({0}, '.') + 1)"
TOPIC_OF = f"substr({_SUFFIX}, 1, instr({_SUFFIX}, '.') - 1)"  # takes the name of a segment; see catalog.topic_of
_TOPIC = f"TEXT AS ({TOPIC_OF.format('name')})"
HAS_TOPIC = "topic <> ''"  # a query needs this very condition to use an index of the rows by topic
_CUTOFF_TOPIC = "TEXT AS (substr(bound, 38))"  # derived, because format 6 inserts by position
CUTOFF_COLUMNS = "target, cutoffs.upto, substr(bound, 1, 36), cutoffs.topic"  # the attributes of a Cutoff
# The common prefix of both bounds. Every id within them begins with it, so it leads from an id to its segments.
_STEM = "TEXT AS (CASE {} ELSE '' END)".format(
    " ".join(
        f"WHEN substr(first_id, 1, {n}) = substr(last_id, 1, {n}) THEN substr(first_id, 1, {n})"
        for n in range(STEM_CHARACTERS, 0, -1)
    )
)
_DERIVED_INDEXES = (
    "CREATE INDEX IF NOT EXISTS claim_pages_by_topic ON claim_pages (topic, last_id, size_bytes) WHERE topic <> ''",
    "CREATE INDEX IF NOT EXISTS segments_by_tier ON segments (tier, last_arrival)",
    "CREATE INDEX IF NOT EXISTS segments_by_stem ON segments (stem, first_id, last_id)",
    f"CREATE INDEX IF NOT EXISTS segments_without_index_{INDEX_VERSION} ON segment_states (name) WHERE {LACKS_INDEX}",
    "CREATE INDEX IF NOT EXISTS wasteful_segments ON segments (tier, last_arrival) WHERE urgent OR messages < length",
    "CREATE INDEX IF NOT EXISTS topic_segments_by_first_id ON segments (topic, first_id, last_id)",
    "CREATE INDEX IF NOT EXISTS topic_segments_by_last_id ON segments (topic, last_id, first_id)",
    # Ten busy topics have thousands of blocks, and each commit looks for those that overlap it.
    "CREATE INDEX IF NOT EXISTS blocks_by_last_id ON segments (last_id, first_id) WHERE tier = 'block'",
    "CREATE INDEX IF NOT EXISTS blocks_by_last_key ON segments (last_key, first_key) WHERE tier = 'block' AND keyed",
    # A query must repeat the condition. It is also a second copy of each row's topic, which the checksum leaves out.
    "CREATE INDEX IF NOT EXISTS messages_by_topic ON messages (topic, id) WHERE topic <> ''",
    f"CREATE INDEX IF NOT EXISTS topic_messages_by_origin ON messages (topic, origin, sequence) WHERE {HAS_TOPIC}",
)
# The same indexes for the rows of `default`. A journal gets them with its first row of another topic, so that commits
# do not pay for them before there is anything to step over.
DEFAULT_ROW_INDEXES = (
    "CREATE INDEX IF NOT EXISTS default_messages_by_id ON messages (topic, id) WHERE topic = ''",
    "CREATE INDEX IF NOT EXISTS default_messages_by_origin ON messages (topic, origin, sequence) WHERE topic = ''",
)
# A journal gets these with its first page; see nodes.storage.db.packed_erasure_records. The view is for operators, who
# save the erased ids with SQL before they restore a backup.
PACK_ERASURES = (
    "ALTER TABLE erasures RENAME TO erasure_rows",
    """CREATE TABLE erasure_pages (number INTEGER PRIMARY KEY, origin INTEGER NOT NULL, lowest INTEGER NOT NULL,
        upto INTEGER NOT NULL, ids BLOB NOT NULL, details BLOB NOT NULL, crc INTEGER NOT NULL)""",
    "CREATE INDEX erasure_pages_by_origin ON erasure_pages (origin, upto, lowest)",
    """CREATE VIEW erasures AS WITH RECURSIVE
        starts (start) AS (SELECT 1 UNION ALL SELECT start + 16 FROM starts
            WHERE start < (SELECT max(length(ids)) FROM erasure_pages)),
        packed (digits) AS (SELECT lower(hex(substr(ids, start, 16))) FROM erasure_pages CROSS JOIN starts
            WHERE start < length(ids))
        SELECT id FROM erasure_rows UNION ALL SELECT printf('%.8s-%.4s-%.4s-%.4s-%s', digits, substr(digits, 9),
            substr(digits, 13), substr(digits, 17), substr(digits, 21)) FROM packed""",
)
_SHARES = {  # of one segment in each column of `totals`
    "segments": "1",
    "messages": "{0}.messages",
    "size_bytes": "{0}.size_bytes",
    "visible_bytes": "{0}.size_bytes * {0}.messages / {0}.length",
    "content_bytes": "{0}.content_bytes * {0}.messages / {0}.length",
}
_ADD_NEW, _SUBTRACT_OLD = (
    "UPDATE totals SET {} WHERE tier = {}.tier;".format(  # noqa: S608 (constants)
        ", ".join(f"{name} = {name} {sign} {share.format(row)}" for name, share in _SHARES.items()), row
    )
    for sign, row in (("+", "new"), ("-", "old"))
)
_ROW_CONTENT = "length(CAST({0}.msg AS BLOB)) + length(CAST({0}.fields AS BLOB))"
_ROW_SIZE = f"{ROW_BYTES} + {_ROW_CONTENT} + 2 * length(coalesce({{0}}.key, ''))"
_ROW_SHARES = ("0", "1", _ROW_SIZE, _ROW_SIZE, _ROW_CONTENT)  # of one row, in the order of _SHARES
_SUMS = ", ".join(f"{name} = {name} + excluded.{name}" for name in _SHARES)
(_TOPIC_NEW, _TOPIC_OLD), (_ROW_NEW, _ROW_OLD) = (
    [
        f"INSERT INTO topic_totals VALUES ({{0}}.topic, {tier}, {', '.join(f'{sign}({share})' for share in shares)}) "  # noqa: S608
        f"ON CONFLICT (topic, tier) DO UPDATE SET {_SUMS};".format(row)
        for sign, row in (("+", "new"), ("-", "old"))
    ]
    for tier, shares in (("{0}.tier", tuple(_SHARES.values())), (f"'{ROWS}'", _ROW_SHARES))
)
_ADD_MESSAGES = f"UPDATE totals SET messages = messages + {{}} WHERE tier = '{ALL_TIERS}';"  # noqa: S608
_HAS = "EXISTS (SELECT 1 FROM {} WHERE name = {}.name)"
_NOTE_LACK = f"INSERT OR IGNORE INTO meta VALUES ('{LACKS_STATES}', '1');"  # noqa: S608
_DROP_ALIAS_TOPIC = "DELETE FROM alias_topics WHERE origin = old.origin AND sequence = old.sequence;"
# The previous release checks and upgrades the whole journal at its start if one of these is missing.
_TRIGGERS = tuple(
    f"CREATE TRIGGER IF NOT EXISTS {name} AFTER {event} BEGIN {statements} END"
    for name, event, statements in (
        ("segment_added", "INSERT ON segments", _ADD_NEW),
        ("segment_changed", "UPDATE ON segments", _SUBTRACT_OLD + _ADD_NEW),
        ("segment_dropped", "DELETE ON segments", f"{_SUBTRACT_OLD} DELETE FROM segment_states WHERE name = old.name;"),  # noqa: S608
        ("topic_segment_added", "INSERT ON segments", _TOPIC_NEW),
        ("topic_segment_changed", "UPDATE ON segments", _TOPIC_OLD + _TOPIC_NEW),
        ("topic_segment_dropped", "DELETE ON segments", _TOPIC_OLD),
        ("topic_row_added", "INSERT ON messages WHEN new.topic <> ''", _ROW_NEW),
        ("topic_row_changed", "UPDATE OF key ON messages WHEN old.topic <> ''", _ROW_OLD + _ROW_NEW),
        ("topic_row_dropped", "DELETE ON messages WHEN old.topic <> ''", _ROW_OLD),
        ("state_omitted", f"INSERT ON segments WHEN NOT {_HAS.format('segment_states', 'new')}", _NOTE_LACK),
        ("state_dropped", f"DELETE ON segment_states WHEN {_HAS.format('segments', 'old')}", _NOTE_LACK),
        ("alias_dropped", "DELETE ON aliases", _DROP_ALIAS_TOPIC),
        ("hour_added", "INSERT ON hours", _ADD_MESSAGES.format("new.messages")),
        ("hour_changed", "UPDATE ON hours", _ADD_MESSAGES.format("new.messages - old.messages")),
        ("hour_dropped", "DELETE ON hours", _ADD_MESSAGES.format("-old.messages")),
    )
)
# What the table `totals` must contain.
TOTALS = f"""SELECT '{ALL_TIERS}', 0, coalesce(sum(messages), 0), 0, 0, 0 FROM hours UNION ALL
    SELECT column1, count(s.tier), {", ".join(f"coalesce(sum({v.format('s')}), 0)" for v in [*_SHARES.values()][1:])}
    FROM (VALUES ('block'), ('file'), ('object')) LEFT JOIN segments AS s ON s.tier = column1 GROUP BY 1"""  # noqa: S608
# What `topic_totals` must contain, besides entries that are all 0: for segments, and for rows.
SEGMENT_TOTALS, ROW_TOTALS = (
    f"SELECT topic, {tier}, {', '.join(f'sum({share})'.format('s') for share in shares)} FROM {source} GROUP BY 1, 2"  # noqa: S608
    for tier, shares, source in (
        ("tier", tuple(_SHARES.values()), "segments AS s"),
        (f"'{ROWS}'", _ROW_SHARES, "messages AS s WHERE topic <> ''"),
    )
)


def format_of(connection: sqlite3.Connection) -> tuple[str, dict[str, str]]:
    """Return the format of a journal, and its table `meta`."""
    tables = {row[0] for row in connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}
    settings = meta(connection) if "meta" in tables else {}
    implied_format = FORMAT_1 if "messages" in tables else FORMAT  # Without that table, the journal is new.
    return settings.get("format") or implied_format, settings


def columns(connection: sqlite3.Connection, table: str) -> list[str]:
    """Return the names of the columns of a table, or [] if it does not exist."""
    return [row[1] for row in connection.execute(f"PRAGMA table_xinfo({table})")]


def erasure_rows(connection: sqlite3.Connection) -> str:
    """Return the name of the table with the erasures that are not packed."""
    return "erasure_rows" if meta_number(connection, ERASURE_PAGES) else "erasures"


def is_current(connection: sqlite3.Connection) -> bool:
    """Return True if `create_missing` has nothing to add."""
    present = {name for (name,) in connection.execute("SELECT name FROM sqlite_master")}
    expected = re.findall(r"IF NOT EXISTS (\w+)", " ".join([*SCHEMA, *_DERIVED_INDEXES, *_TRIGGERS]))
    return present.issuperset(expected) and set(columns(connection, "messages")).issuperset(RECORD_COLUMNS)


def create_missing(connection: sqlite3.Connection) -> None:
    """Create the tables, columns, indexes and triggers that a journal lacks, and compute its totals again.

    This also sets up a new journal.
    """
    # Each column that an existing table may lack is given by its table, its name and its definition.
    added_columns = [
        *(("messages", name, _definition(column)) for name, column in RECORD_COLUMNS.items()),
        ("incarnations", "guard", "INTEGER"),
        ("segments", "tier", _TIER),
        ("segments", "stem", _STEM),
        ("segment_states", "has_index", "INTEGER NOT NULL DEFAULT 0"),
        ("segments", "topic", _TOPIC),
        ("cutoffs", "topic", _CUTOFF_TOPIC),
        ("claim_pages", "topic", "TEXT NOT NULL DEFAULT ''"),
        ("claim_pages", "last_id", "TEXT NOT NULL DEFAULT ''"),
    ]
    # Once old erasures have been packed into pages, `erasures` is a view, and the table is called `erasure_rows`. The
    # indexes on it must then use that name.
    is_packed = bool(columns(connection, "erasure_pages"))
    # Columns are added twice: to the old tables before SCHEMA, and to the new ones before the indexes and triggers.
    for statements in (SCHEMA, _DERIVED_INDEXES + _TRIGGERS):
        for table, name, definition in added_columns:
            present = columns(connection, table)
            if present and name not in present:
                connection.execute(f"ALTER TABLE {table} ADD COLUMN {name} {definition}")
        for statement in statements:
            connection.execute(statement.replace(" ON erasures ", " ON erasure_rows ") if is_packed else statement)

    # Compute the totals again, overall and by topic.
    connection.execute(f"INSERT OR REPLACE INTO totals {TOTALS}")
    connection.execute("DELETE FROM topic_totals")
    connection.execute(f"INSERT INTO topic_totals {SEGMENT_TOTALS} UNION ALL {ROW_TOTALS}")


def _definition(column: RecordColumn) -> str:
    kind = "INTEGER" if column.is_integer else "TEXT"
    return kind if column.default is None else f"{kind} NOT NULL DEFAULT {column.default!r}"
