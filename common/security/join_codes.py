"""Stores the one-time codes with which a host invites another host or a collector, as files in its data folder.

Root writes these files, and the server reads them. A file is named by the hash of its code's secret, and encrypted with
a key from that secret. So neither the server nor a copy of the folder reveals anything until somebody presents the
code. The first machine that uses a code is *bound* to it, and no other can use it. Invitations are never replicated.

A code for *settings* is not bound, because it serves all hosts of the cluster. Only they can use it: see `hosts_only`.
"""

import base64
import hashlib
import hmac
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from common.errors import FatalError, ForbiddenError
from common.file_helpers import flush_folder, write_flushed, write_private
from common.security.tokens import digest_of, new_secret

if TYPE_CHECKING:
    from cryptography.fernet import Fernet

FOLDER = "invitations"  # in the data folder
LONGEST_S = 7 * 86_400  # for which a code can be valid
KEPT_S = 2 * LONGEST_S  # An expired file stays for a while, so that the refusal can say "expired".
DIGEST_DIGITS = 32  # 128 bits keep a code short, and nobody can find other content with the same hash.
TOKEN_AUTHOR = "(invitation)"  # noqa: S105 (who has added a collector's token, in `threefold tokens list`)
_FILE_NAME = re.compile(r"[0-9a-f]{64}(\.machine|\.new)?|draft-\d+")
USED_CODE = "another machine has used the code"
USED_CODE_WITH_SECRETS = (
    f"{USED_CODE}, so it has the cluster's secrets and the admin token. "
    "If that machine is not yours, lock it out with `sudo threefold rotate` on a host"
)

Role = Literal["host", "collector", "settings", "secrets"]


class HostTerms(Struct, frozen=True, kw_only=True):
    """What a new host needs for its checks and its plan. It has no secrets."""

    engine: Annotated[str, Meta(description="`hazelcast` or `embedded`")]
    has_open_map: Annotated[bool, Meta(description="The Hazelcast members connect over the network")]
    destinations: Annotated[dict[str, str], Meta(description="The kinds of the destinations, by name")]
    added_rules: Annotated[list[str], Meta(description="The rules that `setup` does not add again")]
    archive_folder: Annotated[str, Meta(description="The folder of a `file://` archive; else empty")]
    backup_folder: Annotated[str, Meta(description="The `--backup` of the inviting host; else empty")]
    is_backup_mounted: Annotated[bool, Meta(description="That folder is not on the root file system")]


class Invitation(Struct, frozen=True):
    """What a code stands for. `files` are texts by their paths. Only a new host gets `terms`."""

    role: Role
    expires_s: float
    terms: HostTerms | None = None
    files: dict[str, str] = {}


class InvitationStore:
    """The invitations in a data folder. A `machine` is a random key that the invited machine has drawn."""

    def __init__(self, data_folder: Path) -> None:
        self._folder = data_folder / FOLDER

    def add(self, invitation: Invitation, now_s: float, secret: str = "") -> str:
        """Store an invitation under a given or a new secret, delete old ones, and return that secret.

        Raises FatalError or OSError.
        """
        # Root runs this in a folder of the service account, which could put a link to any other folder there.
        if self._folder.is_symlink():
            raise FatalError(f"{self._folder} is a link: delete it")
        for file in self._folder.glob("*"):
            if _FILE_NAME.fullmatch(file.name) and file.lstat().st_mtime < now_s - KEPT_S:
                file.unlink()
        secret = secret or new_secret()
        encrypted = _cipher(secret).encrypt(msgspec.json.encode(invitation))
        write_private(self._folder / digest_of(secret), encrypted.decode())
        flush_folder(self._folder)
        return secret

    def find(self, secret: str, role: Role, machine: str, now_s: float) -> Invitation:
        """Decrypt and return the invitation for a code's secret.

        Raises:
            ForbiddenError: the code is unknown, is for another role, has expired, or was used by another machine.
            OSError: its file cannot be read.
        """
        from cryptography.fernet import InvalidToken  # noqa: PLC0415 (see `_cipher`)

        try:
            encrypted = (self._folder / digest_of(secret)).read_bytes()
            invitation = msgspec.json.decode(_cipher(secret).decrypt(encrypted), type=Invitation)
        except (FileNotFoundError, InvalidToken, msgspec.DecodeError):
            raise ForbiddenError("this host does not know the code") from None
        if invitation.role != role:
            raise ForbiddenError(f"the code invites a {invitation.role}, not a {role}")
        self._check_binding(secret, role, machine)  # first, because a theft matters even after the code has expired
        if now_s >= invitation.expires_s:
            raise ForbiddenError("the code has expired")
        return invitation

    def bind(self, secret: str, role: Role, machine: str) -> None:
        """Reserve a code for a machine, durably. Raises ForbiddenError if another was first, or OSError."""
        draft = self._folder / f"draft-{os.getpid()}"
        draft.unlink(missing_ok=True)  # After a kill, it may still be a link to another binding.
        write_flushed(draft, digest_of(machine).encode())
        with suppress(FileExistsError):  # Unlike a rename, a link fails if another worker was first.
            self._binding(secret).hardlink_to(draft)
        draft.unlink()
        flush_folder(self._folder)
        self._check_binding(secret, role, machine)

    def _check_binding(self, secret: str, role: Role, machine: str) -> None:
        with suppress(FileNotFoundError):
            if self._binding(secret).read_text() != digest_of(machine):
                raise ForbiddenError(USED_CODE if role == "collector" else USED_CODE_WITH_SECRETS)

    def _binding(self, secret: str) -> Path:
        return self._folder / f"{digest_of(secret)}.machine"


def hosts_only(code_secret: str, cluster_secret: bytes) -> str:
    """Combine the secret in a code with the cluster's secret, and return the secret that opens the invitation.

    Only the cluster's hosts know `cluster_secret`, so a leaked code is useless on any other machine.
    """
    return hmac.digest(cluster_secret, f"invitation {code_secret}".encode(), "sha256").hex()


def content_digest(terms: HostTerms | None, files: dict[str, str]) -> str:
    """Return a hash of the terms and files that a new host gets. The invitation's code carries this hash.

    Root installs that content, but it comes through a server that does not run as root, and so must not change it.
    """
    return hashlib.sha256(msgspec.json.encode([terms, sorted(files.items())])).hexdigest()[:DIGEST_DIGITS]


def _cipher(secret: str) -> "Fernet":
    from cryptography.fernet import Fernet  # noqa: PLC0415 (takes 8 MB, and most servers never need it)

    return Fernet(base64.urlsafe_b64encode(hmac.digest(secret.encode(), b"invitation", "sha256")))
