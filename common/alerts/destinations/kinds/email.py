"""Sends alerts by e-mail over SMTP."""

import contextlib
import io
import re
import smtplib
import socket
import ssl
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate
from typing import Annotated
from urllib.parse import urlsplit

from msgspec import Meta, field

from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.notification_content import Contents, combined
from common.alerts.destinations.service_interface import UNTIL_REPAIRED, DeliveryLimits, OwnKeys, Service
from common.alerts.destinations.settings import NotifySettings
from common.alerts.destinations.threads_with_timeout import DeliveryAttempt
from common.alerts.destinations.url_and_credentials import DestinationAccess
from common.alerts.destinations.web_ui_links import links_for_people, row_links
from common.errors import DeliveryError, FailureScope

REPLY_LINES = 1_000  # limit on what a server says in one session; smtplib limits only the length of each line
LAYOUT = NoticeLayout(90_000)  # Gmail clips a message at 102 KB
PERMANENT, TOO_LARGE = 500, 552  # reply codes of RFC 5321; one below PERMANENT asks for a retry
WRONG_LOGIN = 535  # The reply code for wrong credentials, in RFC 4954.
_LABEL = "[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?"
_FULL_NAME = re.compile(rf"(?:{_LABEL}\.)+(?!\d|(?i:localdomain)\d?\Z){_LABEL}")

Refusals = dict[str, tuple[int, bytes]]  # the code and the text of the reply, by recipient
Mailbox = Annotated[
    str,
    Meta(
        pattern=r"^([A-Za-z0-9._%+=-]{1,64}@[A-Za-z0-9.-]{1,180})?\Z",
        title="an e-mail address",
        examples=["ops@example.org"],
    ),
]


class EmailKeys(OwnKeys, frozen=True):
    """The sender, the recipients and the encryption."""

    sender: Annotated[Mailbox, Meta(description="email: the address of the sender")] = field(name="from", default="")
    to: Annotated[tuple[Mailbox, ...], Meta(max_length=50, description="email: the addresses of the recipients")] = ()
    starttls: Annotated[bool, Meta(description="email: false lets `smtp://` send without encryption")] = True

    def problem(self) -> str:
        if self.sender and self.to and all(self.to):
            return ""
        return 'needs from and to, such as from = "logs@example.org", to = ["ops@example.org"]'

    def is_unencrypted(self, scheme: str) -> bool:
        return scheme == "smtp" and not self.starttls


def send(
    attempt: DeliveryAttempt, destination: NotifySettings, access: DestinationAccess, contents: Contents, page_url: str
) -> str:
    """Send one e-mail to the recipients that do not have it yet.

    Return a warning if some recipients were refused permanently, or else "".

    Raises:
        DeliveryError: nobody has received it, or a recipient was deferred.
    """
    keys = destination.own(EmailKeys)
    # A recipient is left out only if earlier attempts have brought it every one of the contents.
    delivered_to = set.intersection(*(set(content.delivered_to) for content in contents))
    recipients = [address for address in keys.to if address not in delivered_to]
    try:
        refused = _submit(attempt, keys.sender, recipients, access, _message(keys, contents, page_url))
    except smtplib.SMTPRecipientsRefused as error:  # all recipients of this attempt; else `sendmail` returns them
        # Nobody at all has got it, so the attempt has failed. Otherwise only the remaining recipients are a problem.
        if not delivered_to:
            raise DeliveryError(access.redacted(_refusal(error.recipients))) from None
        refused = error.recipients
    except smtplib.SMTPResponseException as error:
        raise _failure(error, access) from None
    else:
        delivered_to |= {*recipients} - {*refused}

    # A temporary refusal is retried. The error says who has the e-mail, so that they do not get it again.
    deferred = {address: (code, text) for address, (code, text) in refused.items() if code < PERMANENT}
    if deferred:
        reason = access.redacted(_refusal(deferred))
        raise DeliveryError(reason, scope=FailureScope.RECIPIENT, delivered_to=tuple(sorted(delivered_to)))
    return access.redacted(_refusal(refused)) if refused else ""


def _submit(
    attempt: DeliveryAttempt, sender: str, recipients: list[str], access: DestinationAccess, message: EmailMessage
) -> Refusals:
    """Hand a message to the server, in a session of its own, and return the recipients that it has refused."""
    tls = access.tls
    is_smtps = urlsplit(access.url).scheme == "smtps"  # TLS from the first byte
    with contextlib.closing(_Session(attempt, *access.address, tls if is_smtps else None)) as session:
        session.ehlo_or_helo_if_needed()
        if tls and not is_smtps:
            if not session.has_extn("starttls"):
                raise DeliveryError("the mail server offers no STARTTLS: use smtps://, or set starttls = false")
            session.starttls(context=tls)
        if access.password:
            session.login(access.user, access.password)
        refused = session.sendmail(sender, recipients, message.as_bytes())
        with contextlib.suppress(OSError):  # the message is accepted, so do not wait for the reply
            session.putcmd("quit")
    return refused


def _message(keys: EmailKeys, contents: Contents, page_url: str) -> EmailMessage:
    """Build the plain-text e-mail. Its Message-ID comes from the notification, so it is the same in a retry."""
    sender, content = keys.sender, combined(contents)
    urls = links_for_people(page_url, contents) | row_links(page_url, contents)
    links = "".join(f"{caption}: {url}\n" for caption, url in urls.items())
    message = EmailMessage(SMTP)
    message.set_content(f"{LAYOUT.body(contents)}\n\n{links}", cte="quoted-printable")

    # Allow the longest header lines, because the library would encode a Message-ID that it had to fold.
    message.policy = SMTP.clone(max_line_length=998)
    message["From"] = sender
    message["To"] = ", ".join(keys.to)
    message["Subject"] = f"[Threefold] {heading(contents, rule_first=True)}"
    message["Date"] = formatdate(content.notification.made_ms / 1_000, usegmt=True)
    message["Message-ID"] = f"<{content.key}@{sender.partition('@')[2]}>"
    message["Auto-Submitted"] = "auto-generated"
    return message


class _Session(smtplib.SMTP):
    """An SMTP session on the connection of an attempt."""

    def __init__(self, attempt: DeliveryAttempt, host: str, port: int, tls: ssl.SSLContext | None) -> None:
        self._attempt = attempt
        self._tls = tls
        super().__init__(host, port, local_hostname=socket.gethostname())  # the default would wait for DNS
        if self.sock:
            self.local_hostname = _greeting_name(self.local_hostname, self.sock.getsockname()[0])

    def _get_socket(self, host: str, port: int, _timeout: float) -> socket.socket:
        """Override smtplib's hook to connect through the attempt, which can abort the connection."""
        return self._attempt.connect(host, port, self._tls)

    def getreply(self) -> tuple[int, bytes]:
        if self.file is None and self.sock:
            self.file = _Replies(self.sock.makefile("rb", buffering=0))
        return super().getreply()


class _Replies(io.BufferedReader):
    """Reads the server's replies, and reports end of file after REPLY_LINES lines."""

    lines = 0

    def readline(self, size: int | None = -1, /) -> bytes:
        self.lines += 1
        return super().readline(size) if self.lines <= REPLY_LINES else b""


def _greeting_name(hostname: str, address: str) -> str:
    """Return the name for EHLO: the host name if it is a full domain name, or else our address in brackets.

    RFC 5321 (4.1.4) requires one of the two.
    """
    if _FULL_NAME.fullmatch(hostname):
        return hostname
    if ":" in address:
        return f"[IPv6:{address.partition('%')[0]}]"
    return f"[{address}]"


def _failure(error: smtplib.SMTPResponseException, access: DestinationAccess) -> DeliveryError:
    """Convert an SMTP error to a DeliveryError that says what was refused.

    Its scope tells the queue what is to blame. Only a permanent rejection (5xx) of the content or the size blames this
    MESSAGE, so that others can still be sent. Anything else counts against the whole DESTINATION.
    """
    code = error.smtp_code
    reply = error.smtp_error
    subject = "the session"
    scope = FailureScope.DESTINATION
    if isinstance(error, smtplib.SMTPDataError) or code == TOO_LARGE:
        subject = "the message"
        if code >= PERMANENT:
            scope = FailureScope.MESSAGE
    elif isinstance(error, smtplib.SMTPAuthenticationError):
        subject = "the login"
    elif isinstance(error, smtplib.SMTPSenderRefused):
        subject = "the sender"
    text = reply if isinstance(reply, str) else reply.decode(errors="replace")
    reason = access.redacted(f"the mail server refused {subject} with code {code}: {text}")
    return DeliveryError(reason, scope=scope, status=code)


def _refusal(recipients: Refusals) -> str:
    address, (code, reply) = next(iter(recipients.items()))
    others = f" and {len(recipients) - 1} more" if len(recipients) > 1 else ""
    return f"the mail server refused the recipient {address}{others} with code {code}: {reply.decode(errors='replace')}"


# Exchange Online accepts 30 a minute. Servers lock an account after repeated wrong passwords.
SERVICE = Service(
    None,
    LAYOUT.fitting,
    DeliveryLimits(burst=10, interval_s=3.0, pauses={WRONG_LOGIN: UNTIL_REPAIRED}, is_for_people=True),
    keys=EmailKeys,
    has_login=True,
    schemes=("smtp", "smtps"),
    send=send,
)
