"""Encodes and parses the invitation code that `threefold invite` prints and `threefold setup --join` asks for.

A code is the prefix `threefold1-`, followed by its fields and their CRC-32 in URL-safe Base64.
"""

import base64
import re
import zlib
from contextlib import suppress
from dataclasses import dataclass, field

from ..machine.files_programs_systemd import SetupError

PREFIX = "threefold1-"  # with the version of the format
FINGERPRINT_BYTES = 32
CHECKSUM_BYTES = 4  # It only tells a slip in copying from a wrong code. The host checks the secret.
_ROLES = "host|collector|settings|secrets"
_FIELDS = re.compile(rf"({_ROLES}) ((?:[\w.-]+|\[[0-9a-f:.]+\]):\d{{1,5}}) ([\w-]+) ([0-9a-f]*)", re.ASCII)
_CODE = re.compile(rf"{PREFIX}[\w-]{{80,}}")


@dataclass(frozen=True)
class InvitationCode:
    """An invitation, as the invited machine has it.

    Attributes:
        role: `host`, `collector`, `settings` or `secrets`.
        address: the host:port at which the inviting host serves HTTPS.
        fingerprint: the SHA-256 of the certificate of the cluster's CA, in hexadecimal digits.
        content_digest: the hash of the settings and secrets that a host gets; empty for a collector.
    """

    role: str
    address: str
    fingerprint: str
    secret: str = field(repr=False)
    content_digest: str = ""

    def text(self) -> str:
        fields = f"{self.role} {self.address} {self.secret} {self.content_digest}"
        content = bytes.fromhex(self.fingerprint) + fields.encode()
        checksum = zlib.crc32(content).to_bytes(CHECKSUM_BYTES, "big")
        return PREFIX + base64.urlsafe_b64encode(content + checksum).decode().rstrip("=")


def parse_code(text: str, *, printed_by: str = "threefold invite") -> InvitationCode:
    """Parse an invitation code, ignoring any whitespace in it. `printed_by` is the command that the user got it from.

    Raises SetupError if it is invalid. The error never repeats the text, because that is a secret.
    """
    text = "".join(text.split())
    if not text.startswith(PREFIX):
        raise SetupError(
            f"--join needs a code that begins with {PREFIX}, typed in or as the first line of stdin. "
            "To get one, run `sudo threefold invite host` or `sudo threefold invite collector` on a host"
        )
    with suppress(ValueError):
        # The content is the binary fingerprint of the cluster's CA, and then the text "ROLE ADDRESS SECRET DIGEST".
        # "==" restores the Base64 padding that a code leaves out.
        content = base64.urlsafe_b64decode(text.removeprefix(PREFIX) + "==")[:-CHECKSUM_BYTES]
        if fields := _FIELDS.fullmatch(content[FINGERPRINT_BYTES:].decode()):
            role, address, secret, content_digest = fields.groups()
            code = InvitationCode(role, address, content[:FINGERPRINT_BYTES].hex(), secret, content_digest)
            if code.text() == text:  # Encoding it again recomputes the checksum, which must match.
                return code
    raise SetupError(f"the code is incomplete or altered: copy the whole line that `{printed_by}` printed")


def refuse_code_in(argument: str) -> None:
    """Raise SetupError if a command-line argument contains an invitation code, which sudo would have logged."""
    if _CODE.search(argument):
        raise SetupError(
            "--join asks for the code, because sudo logs arguments. Cancel this code with "
            "`sudo threefold invite cancel` on its host, make a new one, and run `sudo threefold setup --join`"
        )
