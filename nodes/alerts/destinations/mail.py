"""E-mail over SMTP."""

import contextlib
import io
import smtplib
import socket
import ssl
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate
from urllib.parse import urlsplit

from common.config import NotifySettings
from common.errors import DeliveryError
from nodes.alerts.destinations import rendering
from nodes.alerts.destinations.attempts import DeliveryAttempt
from nodes.alerts.destinations.rendering import NotificationContent

REPLY_LINES = 1_000  # limit on what a server says in one session; smtplib limits only the length of each line
REMEMBERED = 1_000  # limit on the notifications that only some of their recipients have got


class Mailer:
    """Sends notifications to the recipients of one destination."""

    def __init__(self, destination: NotifySettings) -> None:
        self._destination = destination
        self._refused: dict[str, list[str]] = {}  # by notification: a retry goes only to these recipients

    def send(
        self,
        attempt: DeliveryAttempt,
        content: NotificationContent,
        link: str,
        *,
        url: str,
        password: str,
        tls: ssl.SSLContext | None,
    ) -> None:
        """Send a notification; raises DeliveryError unless the server accepts it for every recipient.

        Errors have only the codes of the server's replies, whose texts may repeat the login.
        """
        destination, parts = self._destination, urlsplit(url)
        is_smtps = parts.scheme == "smtps"
        port = parts.port or (465 if is_smtps else 587 if tls else 25)
        recipients = self._refused.get(content.key, destination.to)
        try:
            with contextlib.closing(
                _Session(attempt, parts.hostname or "", port, tls if is_smtps else None)
            ) as session:
                session.ehlo_or_helo_if_needed()
                if tls and not is_smtps:
                    if not session.has_extn("starttls"):
                        raise DeliveryError("the server offers no STARTTLS: use smtps://, or set starttls = false")
                    session.starttls(context=tls)
                if password:
                    session.login(destination.user, password)
                refused = session.sendmail(destination.sender, recipients, self._message(content, link).as_bytes())
                with contextlib.suppress(OSError):  # the message is accepted, so do not wait for the reply
                    session.putcmd("quit")
        except smtplib.SMTPRecipientsRefused as error:
            raise DeliveryError(_refusal(error.recipients)) from None
        except smtplib.SMTPResponseException as error:
            refusal = "the login" if isinstance(error, smtplib.SMTPAuthenticationError) else "the message"
            raise DeliveryError(f"the server refused {refusal} with code {error.smtp_code}") from None
        self._refused.pop(content.key, None)
        if refused:
            if len(self._refused) >= REMEMBERED:
                self._refused.clear()
            self._refused[content.key] = [*refused]
            raise DeliveryError(_refusal(refused))

    def _message(self, content: NotificationContent, link: str) -> EmailMessage:
        sender = self._destination.sender
        message = EmailMessage(SMTP)
        message.set_content(f"{rendering.body(content)}\n\nOpen the search: {link}\n", cte="quoted-printable")
        message.policy = SMTP.clone(max_line_length=998)  # a Message-ID that had to be folded would be encoded
        message["From"] = sender
        message["To"] = ", ".join(self._destination.to)
        message["Subject"] = f"[Threefold] {rendering.title(content)}"
        message["Date"] = formatdate(content.notification.made_ms / 1_000, usegmt=True)
        message["Message-ID"] = f"<{content.key}@{sender.partition('@')[2]}>"
        message["Auto-Submitted"] = "auto-generated"
        return message


class _Session(smtplib.SMTP):
    """An SMTP session on the connection of an attempt."""

    def __init__(self, attempt: DeliveryAttempt, host: str, port: int, tls: ssl.SSLContext | None) -> None:
        self._attempt = attempt
        self._tls = tls
        super().__init__(host, port, local_hostname=socket.gethostname())

    def _get_socket(self, host: str, port: int, _timeout: float) -> socket.socket:
        """The hook that smtplib's own subclasses use."""
        return self._attempt.connect(host, port, self._tls)

    def getreply(self) -> tuple[int, bytes]:
        if self.file is None and self.sock:
            self.file = _Replies(self.sock.makefile("rb", buffering=0))
        return super().getreply()


class _Replies(io.BufferedReader):
    """What a server says, up to REPLY_LINES; then it seems to have disconnected."""

    lines = 0

    def readline(self, size: int | None = -1, /) -> bytes:
        self.lines += 1
        return super().readline(size) if self.lines <= REPLY_LINES else b""


def _refusal(recipients: dict[str, tuple[int, bytes]]) -> str:
    address, (code, _) = next(iter(recipients.items()))
    others = f" and {len(recipients) - 1} more" if len(recipients) > 1 else ""
    return f"the server refused the recipient {address}{others} with code {code}"
