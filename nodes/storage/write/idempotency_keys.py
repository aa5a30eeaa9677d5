"""Tracks which message owns each idempotency key, and merges messages that were stored with the same key and content.

A *claim* says which message owns a key. It exists in one of three forms:

- A message in a row or a block *implies* its claim. Most keys need no more, and a row of their own would take more time
  than the message.
- When the message leaves SQLite, its claim moves into the compact *pages* of `segments.sealed_idempotency_keys`.
- A *written* claim is a row in the table `keys`. It is needed when a key is used again, and in a journal that does not
  seal.

A *blank* claim is that of an erased message: it has no digest of the content. A *contested* key is one that more than
one message may have. Claims that arrived before the *horizon* have expired.
"""

import sqlite3
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from common.errors import StoreError
from common.ids import HIGHEST_MS, first_id
from common.protocol.replication import Record
from nodes.storage.db.metadata_tables import (
    IN_LIST,
    as_list,
    insert_many,
    meta_number,
    raise_format,
    select_among,
    set_meta,
)
from nodes.storage.db.schema import SEGMENT_FORMAT
from nodes.storage.db.writer_cache import Change
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.log.ordered_merge import decoded
from nodes.storage.log.reader import Log, with_keys_between
from nodes.storage.log.writer import LogWriter, Numbered
from nodes.storage.segments import catalog
from nodes.storage.segments import sealed_idempotency_keys as claims
from nodes.storage.segments.bucket_range_reads import NotFetchedError
from nodes.storage.segments.catalog import Segment
from nodes.storage.value_types import (
    ABOVE_ALL,
    KEY_S,
    SAME_USE_MS,
    Claim,
    ClaimWithoutMessage,
    decide,
    digest,
    is_same_use,
    key_time_bounds,
    key_time_ms,
)
from nodes.storage.write import duplicate_records

FORGOTTEN = 1_000  # One transaction removes at most this many keys, so that commits get in between.
# Storing the horizon dirties two pages, so it advances only in steps of this size. That is safe, because the
# replication core ignores expired claims.
HORIZON_STEP_MS = 600_000

_HORIZON = "key_horizon_ms"  # in `meta`
_FORGET = "DELETE FROM keys WHERE key IN (SELECT key FROM keys WHERE made_s < ? LIMIT ?)"
_BYTES = "SELECT total(pgsize) FROM dbstat WHERE name IN ('keys', 'keys_by_age') AND aggregate = TRUE AND ncell"
_ESTIMATED_BYTES = """SELECT (SELECT count(*) FROM keys) * coalesce(avg(50 + length(id || digest || key || key)), 0)
    FROM (SELECT * FROM keys LIMIT 1000)"""


class ErasedKey(NamedTuple):
    """An idempotency key, the time of its arrival, and the ids that are erased with it."""

    key: str
    made_ms: int
    message_ids: Sequence[str]


def find(log: Log, keys: Collection[str]) -> dict[str, Claim]:
    """Return the claim to each of these idempotency keys, which names the message that owns it.

    Unknown keys are left out, and a claim may have expired. Claims come from three places: the table `keys`
    (*written*), the messages that have the key (*implied*), and compact pages for messages that have left SQLite
    (*paged*).
    """
    # A written claim is the result of an earlier decision, so only the other keys need a search.
    known = _written(log, keys)
    since_ms = horizon_ms(log.sql)
    unwritten = [key for key in keys if key not in known]
    if not unwritten:
        return known
    holders = log.unsealed_with_keys(unwritten)
    # After an upgrade or a restore, the keys of some segments are not in the pages yet, so search those files. A
    # commit, which has a LogWriter, must not open any.
    if not isinstance(log, LogWriter):
        without_claims = catalog.keyed(log.sql, since_ms, ABOVE_ALL, only_without_claims=True)
        places = log.find(with_keys_between(without_claims, unwritten), "key", unwritten, log.stored_reader)
        holders = [*decoded(place for _, place in places), *holders]
    implied = [(str(record.key), Claim.implied_by(record)) for record, *_ in holders]
    paged = log.segments.claims.find(log.sql, unwritten)

    # Of several claims to one key, `decide` chooses the owner. Those older than a key's lifetime are ignored.
    for key, candidate in [*paged, *implied]:
        if candidate.made_ms >= since_ms:
            known[key] = decide(known.get(key), candidate)
    return known


def find_for_append(log: Log, keys: Collection[str]) -> dict[str, Claim]:
    """Like `find`, but each claim is a ClaimWithoutMessage unless its message is certainly stored.

    Writes must not wait for the bucket, or fail because of a damaged segment. So messages that would need either are
    taken for missing. They are then stored again as rows, where the next lookup finds them.
    """
    known = find(log, keys)
    message_ids = {claim.message_id for claim in known.values() if claim.digest}  # The others are erased.
    if not message_ids:
        return known
    try:
        missing = log.unknown(message_ids)
    except (NotFetchedError, StoreError):
        missing = message_ids
    return {key: ClaimWithoutMessage(*claim) if claim.message_id in missing else claim for key, claim in known.items()}


def unindexed(log: Log, keys: Collection[str], first_ms: int, last_ms: int) -> list[Segment]:
    """Return the segments that must be opened to look for these idempotency keys.

    Normally none must, because the keys of sealed messages are indexed in SQLite, in the *pages of claims*. There are
    two exceptions: segments that are not indexed yet, and old ones whose pages have been deleted. The keys arrived from
    `first_ms` to `last_ms`, and only messages within a key's lifetime (SAME_USE_MS) of that can be duplicates.
    """
    since_ms = first_ms - SAME_USE_MS
    until_ms = min(last_ms + SAME_USE_MS + 1, HIGHEST_MS)
    segments = catalog.keyed(log.sql, since_ms, first_id(until_ms), only_without_claims=True)
    complete_ms = claims.complete_since_ms(log.sql)
    if since_ms < complete_ms:  # Claims from before that time may have been deleted, so any older segment counts.
        forgotten = catalog.keyed(log.sql, since_ms, first_id(min(until_ms, complete_ms)), only_without_claims=False)
        segments += [segment for segment in forgotten if segment not in segments]
    return with_keys_between(segments, keys)


def claim(log: LogWriter, records: Sequence[Record]) -> None:
    """Decide for each record whether its message or an earlier one owns its idempotency key, and store the result."""
    known = find(log, {str(record.key) for record in records})
    for record in records:
        key = str(record.key)
        new = _claim_of(record)
        old = known.get(key)
        # `decide` tests for equal content by comparing digests. The old claim may have a shorter type of hash, so give
        # it the new digest if the content is the same.
        if old and old.matches(record):
            old = old._replace(digest=new.digest)
        known[key] = decide(old, new)
    _write(log, known.items())


def blank(log: LogWriter, erased: Sequence[ErasedKey]) -> None:
    """Remove the content hashes from the claims of erased messages, because a short text could be guessed from them.

    The keys stay taken, so that a retry does not store the message again.
    """
    # A claim says which message owns a key, and `digest` is its content hash. An erased message may have no claim here,
    # so offer one without a digest, and let `decide` choose between that and the present one.
    old_claims = find(log, {use.key for use in erased})
    since_ms = horizon_ms(log.sql)
    new_claims = dict(old_claims)
    for key, made_ms, message_ids in erased:
        owner = decide(new_claims.get(key), Claim(message_ids[0], digest="", term=0, made_ms=made_ms))
        if owner.message_id in message_ids:  # Otherwise another message owns the key, and keeps its digest.
            owner = owner._replace(digest="")
        new_claims[key] = owner

    # Write the claims that have changed.
    changed = []
    for key, claim in new_claims.items():
        is_needed = key in old_claims or claim.made_ms >= since_ms  # An unknown key that has expired needs no claim.
        if is_needed and claim != old_claims.get(key):
            changed.append((key, claim))
    _write(log, changed)

    # The claims of sealed messages are kept in compact pages, which may have hashes of these messages, too.
    erased_ids = {message_id for use in erased for message_id in use.message_ids}
    log.segments.claims.erase(log.sql, new_claims, erased_ids)


def pack_blank(log: LogWriter, keys: Collection[str]) -> None:
    """Move the idempotency keys of erased messages from the table `keys` into compact pages, to save space.

    A claim says which message owns a key, and is *blank* if that message was erased, so that it has no digest. A claim
    stays in the table if another message has the same key, because only the table records who has won.
    """
    blanks = {key: claim for key, claim in _written(log, keys).items() if not claim.digest}
    if not blanks:
        return

    # A key is contested if an unsealed message has it, or a page has a different claim to it.
    paged = log.segments.claims.find(log.sql, blanks)
    contested = {stored.record.key for stored in log.unsealed_with_keys(blanks)}
    contested.update(key for key, claim in paged if claim != blanks[key])

    # Add the other claims to the pages unless they are there already, and delete their rows.
    moved = blanks.keys() - contested
    unpaged = sorted(moved - {key for key, _ in paged})
    if unpaged:
        columns = zip(*(blanks[key] for key in unpaged), strict=True)  # one tuple for each attribute of Claim
        log.add_claims(claims.pages_of_columns(unpaged, *columns))
    log.sql.execute(f"DELETE FROM keys WHERE key {IN_LIST}", (as_list(moved),))  # noqa: S608 (a constant)


def keep(log: LogWriter, message_ids: Collection[str]) -> None:
    """Save the idempotency keys of messages that retention is about to remove, so that a retry is still recognised.

    Usually a key is stored only with its message. This copies it into the compact pages of claims, unless it has
    expired, or the table `keys` has it anyway.
    """
    since_ms = horizon_ms(log.sql)
    records = (stored.record for stored in log.get(message_ids).values())
    unexpired = {record.key: record for record in records if record.key and key_time_ms(record) >= since_ms}
    unwritten = sorted(unexpired.keys() - _written(log, unexpired).keys())
    log.add_claims(claims.pages_of(unexpired[key] for key in unwritten))


def store(log: LogWriter, change: Change, new: Sequence[Numbered], now_s: float, *, imply: bool) -> None:
    """Insert records as rows, note which message owns each idempotency key, and merge duplicates that are in SQLite.

    A key is *contested* if several records have it, in this batch or from earlier. Any other key simply belongs to its
    message. With `imply`, such a key gets no row in the table `keys`, because it can be found through the message.
    Expired keys are deleted along the way.
    """
    keyed = [record for _, record in new if record.key]
    if not keyed:
        duplicate_records.insert(log, change, new)
        return
    # A key is forgotten only if it has expired both by `now_s` and by the records' times, because either may be wrong.
    earliest_ms, _ = key_time_bounds(keyed)
    forget(log.sql, min(now_s, earliest_ms / 1_000))

    # Find the keys that are already in use before the insert, after which the new rows would have all of them.
    counts = Counter(str(record.key) for record in keyed)
    contested: set[str | None] = {stored.record.key for stored in log.unsealed_with_keys(counts)}
    contested.update(_written(log, counts))
    contested.update(key for key, count in counts.items() if count > 1)
    new_aliases = duplicate_records.insert(log, change, new)
    contested.update(record.key for record in new_aliases)

    # Programs below SEGMENT_FORMAT look for keys only in the table, so they must not open a journal that omits some.
    if imply:
        raise_format(log.sql, SEGMENT_FORMAT)
    else:
        _write(log, [(str(record.key), _claim_of(record)) for record in keyed if record.key not in contested])
    merge(log, change, [record for record in keyed if record.key in contested])


def are_unused(log: LogWriter, keys: Sequence[str], first_ms: int, now_s: float) -> bool:
    """Return True if keys that arrived from `first_ms` on are distinct, and in no row, block or written claim."""
    forget(log.sql, min(now_s, first_ms / 1_000))
    return len(set(keys)) == len(keys) and not _written(log, keys) and not log.unsealed_with_keys(keys)


def merge(log: LogWriter, change: Change, records: Sequence[Record]) -> None:
    """Decide who owns the idempotency keys of some records that were just stored, and merge their duplicates.

    Two messages in SQLite are duplicates if they have the same key and content, and arrived within the key's lifetime
    of each other. That happens when a client retries at another replica. They become one message with several records.
    """
    if not records:
        return
    claim(log, records)

    # Only a key that several messages share can have duplicates, so count the messages in SQLite for each key. Messages
    # with a shared key are moved out of their compressed blocks into rows, where they can be changed individually.
    holders = [stored.record for stored in log.unsealed_with_keys({str(record.key) for record in records})]
    messages_per_key = Counter(holder.key for holder in holders)
    log.unpack([holder.id for holder in holders if messages_per_key[holder.key] > 1])
    for record in records:
        if messages_per_key[record.key] > 1:
            _merge_with_duplicates(log, change, record)


def _merge_with_duplicates(log: LogWriter, change: Change, record: Record) -> None:
    """Merge the messages in SQLite that have the same idempotency key and content as `record` into one message.

    Such duplicates arise when replicas that were apart have each stored the same request under an id of their own.
    """
    duplicate_ids: list[str] = []
    records_of_duplicates: list[Numbered] = []
    # `uses` finds the messages with this key, each as a list of (origin, record) pairs.
    for message_records in uses(log, str(record.key), key_time_ms(record)):
        _, with_content = message_records[0]  # A message can have several records. The first one has the content.
        if digest(with_content) == digest(record):
            duplicate_ids.append(with_content.id)
            records_of_duplicates += message_records
    if len(duplicate_ids) > 1:  # The record's own message is one of them.
        duplicate_records.replace(log, change, duplicate_ids, records_of_duplicates)


def uses(log: LogWriter, key: str, made_ms: int) -> list[list[Numbered]]:
    """Find the unsealed messages that arrived with a key within its lifetime around `made_ms`.

    Returns: a list of records for each message, with its holder first.
    """
    holders = (stored.record for stored in log.unsealed_with_keys([key]))
    return [
        duplicate_records.records_of(log, holder.id) for holder in holders if is_same_use(made_ms, key_time_ms(holder))
    ]


def forget(connection: sqlite3.Connection, now_s: float) -> int:
    """Expire the idempotency keys that are older than their lifetime at `now_s`, and delete one batch of them.

    The *horizon* in the table `meta` is the time before which keys count as expired. Returns the number of deleted rows
    and pages, so 0 means that none was left.
    """
    since_ms = 1_000 * int(now_s - KEY_S)

    # Storing the horizon costs a write, so it is left alone while it lags by less than a step. It also moves back if
    # `now_s` is earlier than before.
    if not 0 <= since_ms - horizon_ms(connection) < HORIZON_STEP_MS:
        set_meta(connection, {_HORIZON: str(since_ms)})
    return connection.execute(_FORGET, (now_s - KEY_S, FORGOTTEN)).rowcount + claims.forget(connection, since_ms)


def surplus_pages(log: Log, topic: str, above_bytes: float) -> list[int]:
    """Return the oldest pages of claims whose messages have left a topic.

    The newest `above_bytes` of those are spared.
    """
    first = next(catalog.overlapping(log.sql, "", ABOVE_ALL, topic=topic), None)
    oldest_id = min(messages_still_in_sqlite.oldest_id(log, topic), first.first_id if first else ABOVE_ALL)
    return claims.surplus_pages(log.sql, topic, oldest_id, above_bytes)


def horizon_ms(connection: sqlite3.Connection) -> int:
    """Return the time before which messages no longer imply claims, in milliseconds since 1970."""
    return meta_number(connection, _HORIZON)


def size_bytes(connection: sqlite3.Connection) -> int:
    """Return the space that claims take in SQLite."""
    try:
        (written,) = connection.execute(_BYTES).fetchone()
    except sqlite3.OperationalError:  # dbstat is an optional part of SQLite
        (written,) = connection.execute(_ESTIMATED_BYTES).fetchone()
    return int(written) + claims.size_bytes(connection)


def _claim_of(record: Record) -> Claim:
    return Claim(record.id, digest(record), record.term, key_time_ms(record))


def _written(log: Log, keys: Collection[str]) -> dict[str, Claim]:
    """Return the claims that the table `keys` has for some keys."""
    rows = select_among(log.sql, "SELECT key, id, digest, term, made_s FROM keys WHERE key", keys)
    return {
        key: Claim(message_id, content_digest, term, round(1_000 * made_s))
        for key, message_id, content_digest, term, made_s in rows
    }


def _write(log: Log, claims: Iterable[tuple[str, Claim]]) -> None:
    values = [(key, new.message_id, new.digest, new.made_ms / 1_000, new.term) for key, new in claims]
    insert_many(log.sql, "INSERT OR REPLACE INTO keys", values)
