"""The parts of which the plan is made: requests and commands with their checks, works, and stages.

A text may name a fact of the host, as `$trace_id`. `has` is a regular expression that the answer must contain, to show
that real work was done. Its named groups become facts.
"""

import json
import os
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

from tests.bench.measure.host import WrongResultError


@dataclass(frozen=True)
class Request:
    """A step. `route` is as in the route table, and facts fill its `{names}`. `body` may be a function of the host."""

    route: str
    has: str
    query: dict = field(default_factory=dict)
    body: str | Callable | None = None
    headers: dict = field(default_factory=dict)
    status: range = range(200, 300)

    @property
    def name(self):
        return self.route

    def __call__(self, host):
        method, path = self.route.split()
        path = re.sub(r"{(\w+)(:path)?}", lambda match: quote(str(host.facts[match[1]])), path)
        query = {name: host.fill(str(value)) for name, value in self.query.items()}
        headers = {name: host.fill(value) for name, value in self.headers.items()}
        body = self.body(host) if callable(self.body) else self.body and host.fill(self.body)
        text = ""
        while True:
            response = host.send(method, f"{path}?{urlencode(query)}" if query else path, body, headers)
            text += response.data.decode(errors="replace")
            if response.status not in self.status:
                raise WrongResultError(f"{self.route}: {response.status} {text[-300:]}")
            query["after"] = self._next_page(host, path, response, text)
            if not query["after"]:
                break
        _check(host, self.route, self.has, text)

    def _next_page(self, host, path, response, text):
        """A slow search comes in parts. The web UI reads all parts of a chart, and messages until it has some."""
        is_missing = path == "/v1/messages" and not re.search(host.fill(self.has), text)
        if (path == "/v1/counts" or is_missing) and response.headers["Content-Type"].startswith("application/json"):
            return json.loads(response.data).get("next")
        return None


@dataclass(frozen=True)
class Command:
    """A step. `stdin` is the path of a file, and the output is moved to the path `keep`."""

    name: str
    has: str
    arguments: str = ""
    stdin: str = os.devnull
    keep: str = ""

    def __call__(self, host):
        arguments = [host.fill(word) for word in shlex.split(f"{self.name} {self.arguments}")]
        exit_code, output, errors = host.execute(arguments[1:], host.fill(self.stdin))
        text = output.read_text(errors="replace") + errors
        if exit_code:
            raise WrongResultError(f"{self.name}: exit code {exit_code}: {text[-300:]}")
        _check(host, self.name, self.has, text)
        if self.keep:
            output.replace(host.fill(self.keep))


@dataclass(frozen=True)
class Work:
    """Steps that are timed together. Each is a function of the host. A work without a name only prepares the next."""

    name: str
    steps: tuple


@dataclass(frozen=True)
class Series:
    """Works that are repeated in this order, such as adding and removing.

    `rounds` says how often. `--rounds` overrides it, unless it is 1, which is for works that cannot be repeated.
    With `mostly_waits`, all hosts work at the same time.
    """

    works: tuple
    rounds: int | None = None
    mostly_waits: bool = False


@dataclass(frozen=True)
class Stage:
    """The works of `fill` run once, and store what the series need. A lone work is a series too."""

    fill: list
    series: list


def work(name, *steps):
    return Work(name, steps)


def untimed(*steps):
    return Work("", steps)


def series(*works, **options):
    return Series(works, **options)


def route(name, has, query=None, *, label="", **options):
    """The work of one request. `label` tells several works of a route apart."""
    return work(f"{name}, {label}" if label else name, Request(name, has, query or {}, **options))


def command(name, has, arguments="", *, label="", **options):
    """The work of one command."""
    name = f"threefold {name}"
    return work(f"{name}, {label}" if label else name, Command(name, has, arguments, **options))


def for_each(amount, step):
    """A step that takes another one so often, with `$each` as the number, and `$each_kind` in `$each_service`."""

    def repeat(host):
        for number in range(host.facts[amount]):
            service, kind = host.inputs.kinds[1 + number]  # The first kind stays open.
            host.facts |= {"each": number, "each_kind": kind, "each_service": service}
            host.facts |= dict.fromkeys(("name", "search_name"), f"saved{number}")
            step(host)

    return repeat


def given(**facts):
    """An untimed work that sets facts."""
    return untimed(lambda host: host.facts.update({name: host.fill(text) for name, text in facts.items()}))


def _check(host, name, has, text):
    match = re.search(host.fill(has), text)
    if not match:
        raise WrongResultError(f"{name}: expected {host.fill(has)}, but got {text[:300]!r}")
    host.facts |= match.groupdict()
