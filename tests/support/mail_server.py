"""An SMTP server on loopback that records e-mails."""

import base64
import email.policy
import socketserver
import ssl
import threading
from typing import NamedTuple


class Mail(NamedTuple):
    """An accepted e-mail; `login` is (user, password) or None."""

    recipients: list
    data: bytes
    login: tuple | None
    is_encrypted: bool

    @property
    def message(self):
        """The parsed e-mail."""
        return email.message_from_bytes(self.data, policy=email.policy.default)


class MailServer(socketserver.ThreadingTCPServer):
    """Serves while its `with` block runs. With a `certificates.Pair` it offers STARTTLS, or for smtps begins with TLS.

    Attributes:
        mails: those that it has accepted.
        greetings: the names with which clients have greeted it.
        refused: recipients and passwords that it refuses.
        deferred: recipients that it asks to try later.
        verdict: its reply to the content of an e-mail.
        babbles: if true, its greeting never ends.
    """

    daemon_threads = True

    def __init__(self, pair=None, scheme="smtp"):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"{scheme}://127.0.0.1:{self.server_address[1]}"
        self.mails, self.refused, self.babbles = [], set(), False
        self.greetings = []
        self.deferred, self.verdict = set(), "250 ok"
        self.tls = pair and ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        if pair:
            self.tls.load_cert_chain(pair.certificate, pair.key)
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """Clients may disconnect at any time."""


class _Handler(socketserver.StreamRequestHandler):
    def handle(self):
        server, recipients, login = self.server, [], None
        if server.url.startswith("smtps"):
            self._encrypt()
        while server.babbles:
            self._say("220-more")
        self._say("220 ready")
        while line := self.rfile.readline().decode().strip():
            command, reply = line.split()[0].upper(), "250 ok"
            if command == "EHLO":
                server.greetings.append(line.partition(" ")[2])
                reply = "250-test\r\n" + "250-STARTTLS\r\n" * bool(server.tls) + "250 AUTH PLAIN"
            elif command == "STARTTLS":
                self._say("220 go on")
                self._encrypt()
                continue
            elif command == "AUTH":
                login = tuple(base64.b64decode(line.split()[2]).decode().split("\0")[1:])
                reply = f"535 {login[1]} is wrong" if login[1] in server.refused else "235 ok"
            elif command == "RCPT":
                address = line.partition("<")[2].rstrip(">")
                reply = "550 unknown" if address in server.refused else reply
                reply = "451 greylisted" if address in server.deferred else reply
                recipients += [address] * reply.startswith("250")
            elif command == "DATA":
                self._say("354 go on")
                server.mails.append(Mail(recipients, self._data(), login, isinstance(self.connection, ssl.SSLSocket)))
                reply = server.verdict
            self._say(reply)

    def finish(self):
        super().finish()
        self.connection.close()

    def _data(self):
        lines = []
        while (line := self.rfile.readline()) not in (b".\r\n", b""):
            lines.append(line.removeprefix(b"."))
        return b"".join(lines)

    def _say(self, reply):
        self.connection.sendall(f"{reply}\r\n".encode())

    def _encrypt(self):
        self.rfile.close()
        self.connection = self.server.tls.wrap_socket(self.connection, server_side=True)
        self.rfile = self.connection.makefile("rb")
