"""Events for a driven replication core, and what it has sent or stored."""

from common.ids import time_ms
from common.protocol.log_message import Message
from common.protocol.replication import Replicate
from nodes.replication.core.effects import Send
from nodes.replication.core.idempotency_key_owners import group_by_owner
from nodes.replication.core.idempotency_keys import KeyedAppend
from nodes.storage.value_types import Claim, digest
from tests.support.nodes.driven_core import TOKEN, A, B, C, DrivenCore, id_of, owner_of, set_of
from tests.support.nodes.journals import packed_of


def key_of(owner):
    """A key about which a replica decides in the set of all three, and in each smaller set with that replica."""
    for number in range(100):
        if owner == owner_of(DrivenCore.in_sync(), f"key-{number}"):
            return f"key-{number}"
    raise AssertionError(f"{owner} decides about none of 100 keys")


KEY = key_of(B)
OTHER_KEY = next(key for key in map(str, range(100)) if B in group_by_owner([key], (A, B, C)))
FIRST_MS = time_ms(id_of(1))
CLAIM = Claim(id_of(1), digest(Message("", "text")), made_ms=FIRST_MS)
FULL = "the disk is full"


def batch(*numbers, key=KEY, is_packed=True):
    """Messages with one key, one text, and the ids of some numbers."""
    entries = [Message(id_of(number), "text", key=key) for number in numbers]
    return packed_of(entries).with_keys([key] * len(entries)) if is_packed else entries


def submit(driven, entries, **options):
    driven.core.append_keyed(KeyedAppend(TOKEN, entries, **options), driven.now_s)
    driven.run()


def end_lookup(driven, found=None):
    driven.core.keys_found(found or {}, driven.now_s)
    driven.run()


def sent_records(driven):
    """The records that A has been sent."""
    requests = [send.message for send in driven.effects_of(Send) if send.address == A]
    return [record for request in requests if isinstance(request, Replicate) for record in request.all_records]


def sent_ids(driven):
    return [record.id for record in sent_records(driven)]


def fence(driven):
    driven.beats(C, set_of(6, A, C))


def fill_disk(driven):
    driven.core.commit_failed("the disk is full", driven.now_s)
    driven.run()


def stored(driven):
    """The outcome and the id of each append that has ended once both peers have confirmed."""
    driven.confirms(A)
    driven.confirms(C)
    return [(finish.outcome, *finish.stored_as) for finish in driven.finished()]


def failed_commit():
    """A core in sync whose disk has refused the commit of an append."""
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.append()
    driven.core.commit_failed(FULL, driven.now_s)
    driven.run()
    driven.clear_effects()
    return driven
