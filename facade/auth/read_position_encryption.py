"""Encrypts ("seals") the log positions that are given to a token that is limited to some topics.

A position is a version vector that counts the records of all topics, so it would reveal activity in the others. It is
padded, encrypted and then authenticated. The key stream is SHAKE-256 of a key that HMAC-SHA256 derives from a random
nonce, and the tag is another HMAC.

A `Position` can summarise old entries in *folds*, each with a digest. The ciphertext and its tag are disguised as a
position with a single fold, so that clients that validate a saved position accept it.

The numbers in a collector's receipts count the same records, so they are sealed too. A sealed number is still an
integer. Its highest bytes are the time of sealing, so that of two sealed numbers, the later one is the greater.
"""

import base64
import hashlib
import hmac
import secrets
import time
from dataclasses import dataclass, field

from common.errors import RequestError
from common.protocol.read_position import PREFIX, Fold, Position

BLOCK_BYTES = 320  # a position is padded to a multiple of this; one with 12 origins and all its folds is shorter
# The hash of a real fold has 8 bytes, so the length of the tag identifies a sealed position.
NONCE_BYTES = TAG_BYTES = 16
NUMBER_BYTES = 8  # A sealed number has three parts of this size: the time, the ciphertext and the tag.
_END = b"\x80"  # separates a position from its padding


@dataclass(frozen=True, slots=True)
class Seal:
    """Converts between the positions of the nodes and those of one client.

    Attributes:
        key: the `position_key` of the token file or the log; empty if there is none, and then nothing is sealed.
        is_needed: the token of the client is limited to topics. Any other token may still present a sealed position.
        earlier_keys: keys that may have been in use before `key` was added. They only open numbers.
    """

    key: bytes = field(default=b"", repr=False)
    is_needed: bool = False
    earlier_keys: tuple[bytes, ...] = field(default=(), repr=False)

    @property
    def hides_counts(self) -> bool:
        """True if this client gets only sealed positions and numbers."""
        return self.is_needed and bool(self.key)

    def sealed(self, position: str) -> str:
        """Encrypt a position if this client needs that, and otherwise return it unchanged.

        A random nonce makes the result different each time.
        """
        if not self.hides_counts:
            return position

        # Decode the position to its bytes, and append _END, so that the padding can be removed later.
        plain = base64.urlsafe_b64decode(position.removeprefix(PREFIX) + "==") + _END
        nonce = secrets.token_bytes(NONCE_BYTES)
        # Padding hides the length, which would tell how many writers the position lists.
        padding = bytes(-len(plain) % BLOCK_BYTES)
        content = nonce + self._crypt(nonce, plain + padding)

        # Clients validate a saved position, so disguise the result as one: a single summary entry (a *fold*) carries
        # the ciphertext, with the authentication tag in place of its digest.
        return Position({}, (Fold(1, content, self._tag(content)),)).text()

    def opened(self, text: str) -> str:
        """Decrypt a position that a client sent. A position that is not sealed is returned unchanged.

        Raises:
            InvalidMessageError: the text is not a position.
            RequestError: it was sealed with another key.
        """
        # A sealed position looks like one with a single fold, but its digest is longer than that of a real fold.
        folds = Position.parse(text).folds
        if len(folds) != 1 or len(folds[0].digest) != TAG_BYTES:
            return text

        # Verify the tag before decrypting anything.
        _, content, tag = folds[0]
        if not (self.key and hmac.compare_digest(tag, self._tag(content))):
            raise RequestError(
                "this position was sealed with a position_key that the token file of this server does not have; "
                "give all servers the same file, or start again from the beginning or from `now`"
            )

        # The content is the nonce followed by the ciphertext. The plaintext is the position, _END and the padding.
        nonce = content[:NONCE_BYTES]
        padded = self._crypt(nonce, content[NONCE_BYTES:])
        plain, _, _padding = padded.rpartition(_END)
        return PREFIX + base64.urlsafe_b64encode(plain).decode().rstrip("=")

    def sealed_number(self, origin: int, number: int) -> int:
        """Encrypt the number of a record in an origin if this client needs that, and otherwise return it unchanged."""
        if not self.hides_counts:
            return number
        time_us = (time.time_ns() // 1_000).to_bytes(NUMBER_BYTES)
        nonce = b"%d " % origin + time_us
        ciphertext = self._crypt(nonce, number.to_bytes(NUMBER_BYTES))
        return int.from_bytes(time_us + ciphertext + self._tag(nonce + ciphertext)[:NUMBER_BYTES])

    def opened_number(self, origin: int, sealed: int) -> int | None:
        """Decrypt a result of `sealed_number`. Return None unless it was sealed for this origin with a known key."""
        if not 0 <= sealed < 256 ** (3 * NUMBER_BYTES):
            return None
        data = sealed.to_bytes(3 * NUMBER_BYTES)
        time_us, ciphertext, tag = data[:NUMBER_BYTES], data[NUMBER_BYTES:-NUMBER_BYTES], data[-NUMBER_BYTES:]
        nonce = b"%d " % origin + time_us
        for seal in (self, *map(Seal, self.earlier_keys)):
            if seal.key and hmac.compare_digest(tag, seal._tag(nonce + ciphertext)[:NUMBER_BYTES]):
                return int.from_bytes(seal._crypt(nonce, ciphertext))
        return None

    def _crypt(self, nonce: bytes, data: bytes) -> bytes:
        """XOR the data with the key stream for this nonce, which both encrypts and decrypts."""
        stream = hashlib.shake_256(hmac.digest(self.key, b"stream" + nonce, "sha256")).digest(len(data))
        return (int.from_bytes(data) ^ int.from_bytes(stream)).to_bytes(len(data))

    def _tag(self, content: bytes) -> bytes:
        return hmac.digest(self.key, b"tag" + content, "sha256")[:TAG_BYTES]


NO_SEAL = Seal()
