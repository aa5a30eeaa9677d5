"""Load that combines back-dated records, keys, imports, erasures and retention by size, and the promises about them."""

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field

from common.errors import NotErasableError, StoreError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Appended, Erase, Erased
from common.topics import key_prefix
from tests.simulation.cluster import AUDIT, NEVER, SHORT_LIVED, Disk

AGES_MS = (0, 0, 600_000, 3_600_000, 90_000_000)  # the last one is over the lifetime of a key


@dataclass
class Life:
    """What clients saw of one text.

    Attributes:
        stored: (id, begin, end) of each acknowledged append. An import of a message that was still stored gets no
            record of its own, so it has the begin of the original.
        erasing_s, erased_s: when an erasure was sent, and when it was acknowledged.
        unknown: (id, begin and end of its append) of an erasure that found no message.
        imported: the same of a keyed message that was imported without its key.
    """

    stored: list = field(default_factory=list)
    erasing_s: float = NEVER
    erased_s: float = NEVER
    unknown: tuple = ()
    imported: tuple = ()

    @property
    def is_acknowledged(self):
        return bool(self.stored)


class Lifecycle:
    """Takes texts through their lives in a simulation."""

    def __init__(self, simulation):
        self.simulation, self.world, self.history = simulation, simulation.world, simulation.history
        self.lives = {}

    def begin(self, number, *, ages_ms=AGES_MS, wait_s=2.0):
        """Send a text, and erase or repeat it within `wait_s`. One with a key goes through both facades."""
        chance, simulation = self.world.random, self.simulation
        text, age_ms = f"{SHORT_LIVED}{number}", chance.choice(ages_ms)
        topic = simulation.draw_topic()
        key = f"{key_prefix(topic)}life-{number}" if chance.random() < 0.6 else ""
        self.lives[text] = Life()
        for place, facade in enumerate(chance.sample(simulation.facades, 2 if key else 1)):
            message = Message(simulation.new_id(age_ms), text, simulation.fields_of(text), key=key, topic=topic)
            facade.begin(self._live(facade, message, wait_s, may_erase=place == 0), lambda: None)

    async def _live(self, facade, message, wait_s, *, may_erase):
        chance, life = self.world.random, self.lives[message.msg]
        with suppress(UnavailableError):
            if not (stored := await self._append(facade, message)):
                return
            await asyncio.sleep(chance.uniform(0.0, wait_s))
            action = chance.choice(("erase", "erase", "retry", "import", "keep"))
            if action == "erase" and message.topic == AUDIT:
                with suppress(NotErasableError):
                    assert not (await facade.ask(Erase(id=stored[0]), Erased)).known, f"{message.msg} was erased"
            elif action == "erase" and may_erase:
                life.erasing_s = self.world.now_s
                if (await facade.ask(Erase(id=stored[0]), Erased)).known:
                    life.erased_s = self.world.now_s
                else:
                    life.unknown = stored
            elif action == "retry":
                await self._append(facade, message)
            elif action == "import":  # an export has the id, but not the key
                life.imported = stored if message.key else ()
                began_s = min(began_s for _, began_s, _ in life.stored) if self._may_be_stored(message.msg) else None
                await self._append(facade, message._replace(id=stored[0], key=""), fresh=False, began_s=began_s)

    async def _append(self, facade, message, *, fresh=True, began_s=None):
        began_s, life = began_s or self.world.now_s, self.lives[message.msg]
        reply = await facade.ask(Append(entries=(message,), arrived_ms=self.simulation.now_ms(), fresh=fresh), Appended)
        if reply.conflicts:
            assert life.erasing_s < NEVER, f"{message.msg} was refused"
            return None
        life.stored.append((next(iter(reply.stored_as), message.id), began_s, self.world.now_s))
        return life.stored[-1]

    def _may_be_stored(self, text):
        """True if some disk has a text, or lacks a segment that may have it."""
        try:
            return any(text in node.disk.tables.texts for node in self.simulation.nodes.values())
        except StoreError:
            return True

    def _may_expire(self, text, message_id, began_s, _ended_s):
        """True if retention decided on an id after it was sent."""
        return self.history.expires_s(text, message_id, began_s) < NEVER

    def problems(self, excused_until):
        """The broken promises; `excused_until` tells the end of the split in which a moment lies, or 0."""
        history = self.history
        disks = [Counter(node.disk.tables.texts) for node in self.simulation.nodes.values()]
        if history.truncated_s and not history.cutoffs:
            yield "a reader was told about retention that did not happen"
        for text, life in self.lives.items():
            copies = [disk[text] for disk in disks]
            # An id that is imported after it has expired has no key any more, so nothing links it with its twin.
            unlinked = bool(life.imported) and self._may_expire(text, *life.imported)
            if max(copies) > 1 + unlinked:
                yield f"{text} is stored twice"
            if life.erased_s < NEVER and max(copies) > unlinked:
                yield f"{text} is erased, and stored"
            shown_s = history.shown_s.get(text, 0.0)
            if shown_s > max(life.erased_s, excused_until(life.erased_s)) and not unlinked:
                yield f"{text} was read after its erasure"
            if life.unknown and not self._may_expire(text, *life.unknown):
                yield f"{text} could not be erased"
            if life.erasing_s == NEVER and life.stored:
                if not all(copies) and not all(self._may_expire(text, *stored) for stored in life.stored):
                    yield f"{text} is lost"
                first_s = min(began_s for _, began_s, _ in life.stored)
                cut_s = history.expires_s(text, min(life.stored)[0], first_s)
                if text not in history.polled and (any(copies) or history.truncated_s < cut_s):
                    yield f"a reader by position missed {text}, and was not told"


def restore(simulation, backup, *, kept):
    """Restore a backup at one node, wipe all but `kept` others, and yield the broken promises."""
    chance, nodes = simulation.world.random, list(simulation.nodes.values())
    restored, *wiped = chance.sample(nodes, len(nodes) - kept)
    expected = set((restored.disk.tables if kept else backup).texts)
    for node in nodes:
        node.kill()
    restored.disk = Disk(backup)
    for node in wiped:
        node.disk = Disk()
    for node in nodes:
        simulation.world.later(chance.uniform(0.0, 0.2), lambda node=node: node.runs or node.start())
    if not simulation.becomes_safe(15.0):
        yield f"not in sync after a restore: {simulation.describe()}"
    elif _first_read(simulation) != {text for text in expected if not text.startswith(SHORT_LIVED)}:
        yield "the first read after a restore failed, or was wrong"
    elif any(set(node.disk.tables.texts) != expected for node in nodes):
        yield "a restore changed the log"


def _first_read(simulation):
    """The texts of the first read. The reset of the session leaves it about a second, too little for a slow bucket."""
    texts = simulation.read(within_s=10.0)
    return simulation.read(within_s=10.0) if texts is None and simulation.store else texts
