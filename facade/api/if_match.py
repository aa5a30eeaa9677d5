"""Checks the optional header `If-Match`, with which a client avoids overwriting a change that it has not seen.

It serves rules, saved searches, marks and notes. An object's entity tag has a short hash of each of its members, so a
refusal can say which members have changed, although no earlier version is kept. A refusal also has the current tags.
A client can repeat its request with these to replace exactly that version, but not a later one.

The host that receives a request checks it. Two hosts may both accept a change at the same moment; the later one wins.
"""

import hashlib
from collections.abc import Callable, Mapping, Sequence

import falcon
import msgspec

from common.client.replicated_objects import EntryType, ObjectKind
from common.errors import PreconditionError
from facade.api.route_types import Named
from facade.client import replicated_objects
from facade.client.client import Client

Members = Mapping[str, object]  # What users can set in an object, by the names that the API has for it.

ABSENT = "none"  # the entity tag of an object that does not exist
HASH_CHARACTERS = 8
IF_MATCH: Named = {
    "If-Match": (str, f'Change it only if it has one of these entity tags; `"{ABSENT}"` if it must not exist yet')
}
ETAG: Named = {"ETag": (str, "Identifies its settings, for `If-Match`")}


def etag_of(members: Members | None) -> str:
    """Return an object's entity tag, without quotes. None stands for an object that does not exist."""
    return ABSENT if members is None else ".".join(_hashes(members).values())


def require_seen(request: falcon.Request, replaced: Sequence[Members | None], describe: Callable[[int], str]) -> None:
    """Raise PreconditionError unless the request may replace each of these objects.

    `describe` returns the error's message, given the index of the first object that the request has not seen.
    """
    for index, members in enumerate(replaced):
        if not _matches(request, members):
            raise PreconditionError(describe(index), tuple(dict.fromkeys(map(etag_of, replaced))))


def write(
    request: falcon.Request,
    client: Client,
    kind: ObjectKind[EntryType],
    entry: EntryType,
    *,
    members_of: Callable[[EntryType], Members | None],
    subject: str,
) -> None:
    """Store an entry, or raise PreconditionError if the object is no longer as the request has seen it.

    `members_of` returns None for a removal. `subject` names the object in the error, such as "the rule errors".
    """
    timing = request.context.timing
    with replicated_objects.exclusively(client):
        if request.get_header("If-Match") is not None:
            stored = replicated_objects.read(client, kind, timing).get(entry.name)
            members = members_of(stored) if stored else None
            is_repeated = members == members_of(entry)  # The response to the first attempt may have been lost.
            if not is_repeated:
                require_seen(request, [members], lambda _: f"{subject} {_difference(request, members)}")
        replicated_objects.write(client, kind, entry, timing)


def _matches(request: falcon.Request, members: Members | None) -> bool:
    """Check whether the request may change an object that now has these members. Without `If-Match`, it always may."""
    if request.get_header("If-Match") is None:
        return True
    # A weak tag counts too, because a proxy that compresses a response weakens its tag.
    tags = request.if_match or ()
    return etag_of(members) in tags or ("*" in tags and members is not None)


def _difference(request: falcon.Request, members: Members | None) -> str:
    """Say how an object differs from the one that the request has seen, as in "has been removed"."""
    if members is None:
        return "has been removed"
    seen = {digest for tag in request.if_match or () for digest in tag.split(".")}
    if seen == {ABSENT}:
        return "exists already"
    changed = [name for name, digest in _hashes(members).items() if digest not in seen]
    if len(changed) in (0, len(members)):  # The tag is probably not one of this object's, so it explains nothing.
        return "does not match If-Match"
    return f"has changed since you read it, in: {', '.join(changed)}"


def _hashes(members: Members) -> dict[str, str]:
    """Hash each member together with its name, so that two members with equal values get different hashes."""
    return {
        name: hashlib.sha256(msgspec.json.encode((name, value), order="deterministic")).hexdigest()[:HASH_CHARACTERS]
        for name, value in members.items()
    }
