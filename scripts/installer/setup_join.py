"""Implements `threefold setup --join` for a collector, and the steps that a joining host shares with it.

A machine joins by exchanging an invitation code for a token and the certificate of the cluster's CA.
"""

import hashlib
import itertools
import json
import secrets
import socket
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from ..machine.files_programs_systemd import SETTINGS, Machine, SetupError
from ..machine.service_installation import plan_program
from ..machine.setup_plan import SetupPlan, ask_secret, say
from . import collector_service
from .invitation_codes import InvitationCode, parse_code, refuse_code_in
from .join_requests import Inviter, without_proxy

PROGRESS = f"{SETTINGS}/join.json"
SET_ASIDE = ".before-join"  # is appended to the name of a file that a join replaces
FOR_A_HOST = "this code invites a collector, not a host: for a host, get one with `sudo threefold invite host`"


def ask_code(patterns: Sequence[str]) -> InvitationCode:
    for pattern in patterns:
        refuse_code_in(pattern)
    code = parse_code(ask_secret("The code from `threefold invite` (not shown)"))
    if code.role == "settings":
        raise SetupError("this code has settings for the existing hosts: run `sudo threefold setup --settings` there")
    if code.role == "secrets":
        raise SetupError("this code has new secrets for a host of the cluster: run `sudo threefold rotate --join`")
    return code


class Enrollment:
    """Exchanges a code for files, and notes in PROGRESS how far it got, so that a rerun continues.

    Attributes:
        saved: what `finish` was given, if this machine has all files from the code's cluster; else empty.
        is_finished: it got them with this very code.
    """

    def __init__(self, machine: Machine, code: InvitationCode) -> None:
        self._machine = machine
        self._code = code
        self._digest = hashlib.sha256(code.secret.encode()).hexdigest()
        try:
            progress = dict(json.loads(machine.read(PROGRESS) or "{}"))
        except (ValueError, TypeError):
            raise SetupError(f"{PROGRESS} is damaged: delete it, and use a new code") from None

        # The host has bound the code to this machine's key, so a rerun with the same code must reuse that key. What was
        # saved is valid for any code of the same cluster, which the CA's fingerprint identifies.
        is_same_code = progress.get("code") == self._digest
        self._key: str = progress["key"] if is_same_code else secrets.token_urlsafe()
        self.saved: dict[str, Any] = progress.get("saved", {}) if progress.get("ca") == code.fingerprint else {}
        self.is_finished = is_same_code and bool(self.saved)
        self.inviter = Inviter(code, self._key)

    def redeem(self) -> dict[str, Any]:
        self._save({})  # first, because only this key can repeat a request whose response was lost
        return self.inviter.redeem(collector_service.read_variables(self._machine).get("FACADE_TOKEN", ""))

    def install(self, name: str, text: str, mode: int = 0o644) -> None:
        """Write a file. An existing one with another text is renamed."""
        machine = self._machine
        if machine.has(name) and machine.read(name) != text:
            names = (f"{name}{SET_ASIDE}-{number}" for number in itertools.count(1))
            aside = next(itertools.filterfalse(machine.has, names))
            machine.path(name).rename(machine.path(aside))
            say(f"  the earlier {name} is now {aside}")
        machine.write(name, text, mode)

    def connect_collector(self, urls: Sequence[str], token: str) -> None:
        self.install(collector_service.CERTIFICATES, self.inviter.ca_pem)
        text = collector_service.environment_text(",".join(dict.fromkeys(urls)), token, collector_service.CERTIFICATES)
        self.install(collector_service.ENVIRONMENT, text, 0o600)

    def finish(self, saved: Mapping[str, Any]) -> None:
        """Note that all files are written. From now on, a rerun does not need the inviting host."""
        self._machine.run("sync", "--file-system", SETTINGS)
        self._save(saved)

    def _save(self, saved: Mapping[str, Any]) -> None:
        progress = {"key": self._key, "code": self._digest, "ca": self._code.fingerprint, "saved": saved}
        self._machine.write(PROGRESS, json.dumps(progress) + "\n", 0o600)


def join_as_collector(
    plan: SetupPlan,
    code: InvitationCode,
    patterns: Sequence[str],
    *,
    environment: str | None = None,
    no_start: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    """Set up only a collector, with the URLs and the token that the inviting host grants. Raises SetupError."""
    machine = plan.machine
    if code.role != "collector":
        raise SetupError(
            "this code invites a host, which needs the full program. "
            "For the light client, get one with `sudo threefold invite collector`"
        )
    if machine.command_of("threefold.service") is not None:
        plan.refuse(f"this machine runs a host, and {FOR_A_HOST}")
    program = plan_program(plan)
    enrollment = Enrollment(machine, code)

    # Redeem the code, unless an earlier run has done so and its token is still there.
    if not enrollment.is_finished or not machine.has(collector_service.ENVIRONMENT):
        enrollment.inviter.check()
        description = (
            f"get a write-only token and the CA from {code.address}, and write {collector_service.ENVIRONMENT}"
        )
        plan.add(description, partial(_enroll_collector, enrollment))
        if earlier := collector_service.read_variables(machine).get("FACADE_URL"):
            plan.note(
                f"the collector sends to the inviting cluster in place of {earlier}. "
                "If that is another log, it sends its lines again"
            )

    plan.add("send a test line", partial(_send_test_line, machine))
    plan.note("this is a collector's code: the machine only sends its logs, and does not become a host")
    collector_service.plan_alone(plan, program, patterns, "the cluster", environment=environment, no_start=no_start)
    plan.carry_out(is_confirmed=yes)
    if not dry_run:
        done = (
            f"The cluster has stored a test line, and the collector is running. Search for @host={socket.gethostname()}"
        )
        say(f"\n{collector_service.NOT_STARTED if no_start else done}")


def _enroll_collector(enrollment: Enrollment) -> None:
    grant = enrollment.redeem()
    enrollment.connect_collector(grant["urls"], grant["token"])
    enrollment.finish({"role": "collector"})


def _send_test_line(machine: Machine) -> None:
    """Send a test line with the saved URL and token, without a proxy, as the collector's service would."""
    variables = collector_service.read_variables(machine)
    ca_file = str(machine.path(collector_service.CERTIFICATES))
    with without_proxy():
        collector_service.send_test_line(variables.get("FACADE_URL", ""), variables.get("FACADE_TOKEN", ""), ca_file)
