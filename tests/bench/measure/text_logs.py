"""Seeded log files of one server, all plain text: nginx, PostgreSQL, sshd and a Java application."""

import random
from collections import defaultdict
from datetime import UTC, datetime

from tests.bench.measure.logs import ACTIONS, ERROR_SHARE, EXCEPTIONS, FRAMES, THINGS

RARE_NUMBER = "7310594"  # It is longer than the random numbers.
RARE_EVERY = 1_000  # One in so many lines of the application has it.


class TextLogs:
    """Appends to the files in a folder, and counts what it has written. A stack trace is part of its line."""

    def __init__(self, folder, seed=1):
        self.lines = self.errors = self.rare_lines = self.bytes = 0
        self._rng = random.Random(seed)
        self._application_lines = 0
        self._writers = {
            folder / "nginx/access.log": self._nginx,
            folder / "booking/server.log": self._application,
            folder / "postgresql/postgresql-17-main.log": self._postgresql,
            folder / "auth.log": self._sshd,
        }
        self._weights = (8, 7, 4, 1)
        self.paths = list(self._writers)
        for path in self.paths:
            path.parent.mkdir(parents=True, exist_ok=True)

    def append(self, times_s):
        """Write a line for each time."""
        texts = defaultdict(list)
        for time_s in times_s:
            (path,) = self._rng.choices(self.paths, self._weights)
            texts[path].append(self._writers[path](datetime.fromtimestamp(time_s, UTC)))
        for path, lines in texts.items():
            with path.open("a") as file:
                self.bytes += file.write("\n".join(lines) + "\n")
            self.lines += len(lines)

    def _nginx(self, moment):
        rng = self._rng
        status = 503 if self._fails() else rng.choice((200, 200, 200, 302, 404))
        return (
            f'203.0.113.{rng.randrange(256)} - - [{moment:%d/%b/%Y:%T %z}] "GET /v2/{rng.choice(THINGS)}/'
            f'{rng.randrange(100_000)} HTTP/2.0" {status} {rng.randrange(10_000)} "https://travel.example/" '
            f'"Mozilla/5.0 (Linux; Android 15) Chrome/{rng.randrange(135, 141)}.0"'
        )

    def _application(self, moment):
        rng = self._rng
        passenger = rng.randrange(100_000)
        if self._application_lines % RARE_EVERY == 0:
            passenger = RARE_NUMBER
            self.rare_lines += 1
        self._application_lines += 1
        stamp = moment.isoformat(timespec="milliseconds")
        origin = f"812 --- [exec-{rng.randrange(8)}] travel.Jobs :"
        if self._fails():
            name, reason = rng.choice(list(EXCEPTIONS.items()))
            return f"{stamp} ERROR {origin} no booking for passenger {passenger}\n{name}: {reason}{FRAMES}"
        event = f"{rng.choice(THINGS)} {rng.choice(ACTIONS)} for passenger {passenger} after {self._took_ms():.0f} ms"
        return f"{stamp}  INFO {origin} {event}, request {rng.randbytes(3).hex()}-{rng.randbytes(3).hex()}"

    def _postgresql(self, moment):
        rng = self._rng
        prefix = f"{moment:%F %T}.{moment.microsecond // 1_000:03} UTC [{rng.randrange(900, 9_000)}] booking@travel"
        if self._fails():
            return f"{prefix} ERROR:  deadlock detected"
        statement = f"CALL refresh_{rng.choice(THINGS)}({rng.randrange(100_000)})"
        return f"{prefix} LOG:  duration: {self._took_ms():.3f} ms  statement: {statement}"

    def _sshd(self, moment):
        rng = self._rng
        return (
            f"{moment.isoformat(timespec='microseconds')} web-1 sshd[{rng.randrange(900, 90_000)}]: Invalid user "
            f"{rng.choice(THINGS)} from 192.0.2.{rng.randrange(256)} port {rng.randrange(1_024, 65_536)}"
        )

    def _fails(self):
        fails = self._rng.random() < ERROR_SHARE
        self.errors += fails
        return fails

    def _took_ms(self):
        return self._rng.lognormvariate(3, 1)
