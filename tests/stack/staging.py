"""Starts a host, adds the rules, and plays all scenes."""

import warnings
from contextlib import ExitStack, contextmanager

from scripts.client import Client, HintWarning
from tests.stack import examples
from tests.stack.machine import Machine
from tests.stack.scenes import ERRORS, SCENES
from tests.stack.ways import ALL_WAYS, FILTERED, WAYS
from tests.support import commands
from tests.support.host import running_host
from tests.support.receiver import Receiver
from tests.support.waiting import eventually


@contextmanager
def running_stack(folder):
    """A `Stack` whose host has stored the output of all scenes. Notifications may still be on their way."""
    with Receiver() as receiver:
        # The tests compare what is stored with what was printed, so only the topic FILTERED has masks.
        settings = "mask_secrets = false\n"
        settings += f"{examples.destination(receiver.url)}[topics.{FILTERED}]\n{examples.topic_filters()}"
        with (
            running_host(folder, settings + examples.line_format("till")) as host,
            Client(commands.url(host)) as client,
        ):
            stack = Stack(folder, host, client, receiver)
            stack.add_rules()
            stack.play(*SCENES)
            yield stack


def rule_for(incident):
    """The name of the rule that reports only this error."""
    return f"incident-{ERRORS.index(incident)}"


class Stack:
    """The machine with its programs, the host that gets their output, and the webhook of its rules."""

    def __init__(self, folder, host, client, receiver):
        self.folder = folder
        self.host, self.client, self.url = host, client, commands.url(host)
        self._receiver = receiver
        self._ways = [kind(name, folder, self.url) for name, kind in ALL_WAYS.items()]
        self.machine = Machine(folder / "programs", self._ways)

    def add_rules(self):
        """Add each rule of the manual once for each way, such as `payments.docker`, and rules for single errors."""
        for name in examples.RULES:
            query, options = examples.rule(name)
            for way in WAYS:
                self.threefold("alerts", "add", f"{name}.{way}", f"way={way} {query}", *options)
        for incident in ERRORS:
            query = f'@service={incident.service} level>=error "{incident.text}"'
            self.client.put_alert(rule_for(incident), query, notify=["ops"], by=["way"])
        self.client.put_alert("scenes", "way=loki-lines* level>=error", notify=["ops"], by=["way", "scene"])

    def play(self, *scenes):
        """Play scenes, and return when their output is stored."""
        with ExitStack() as running:
            for way in self._ways:
                running.enter_context(way.running())
            for scene in scenes:
                self.machine.scene = scene.name
                scene.play(self.machine)
                for way in self._ways:
                    way.end_scene()

    def threefold(self, *arguments):
        """The output of a command, which must succeed."""
        ended = commands.run(self.host, *arguments)
        assert 0 == ended.returncode, ended.stderr
        return ended.stdout

    def rows(self, query):
        """The rows of a table."""
        return self.client.table(query).rows

    def texts(self, query):
        """The texts of all matches, the oldest first."""
        with warnings.catch_warnings(action="ignore", category=HintWarning):  # pytest would raise it
            return [message.text for message in self.client.read(query)]

    def notifications(self, rule, **group):
        """What the webhook has got from a rule so far, without repeats."""
        requests = {
            request.json["id"]: request for request in self._receiver.requests[:] if rule.encode() in request.body
        }
        return [
            notification
            for request in requests.values()
            for notification in request.notifications
            if notification["rule"] == rule and group.items() <= notification["group"].items()
        ]

    def wait_for(self, rule, condition=bool, **group):
        """The notifications of a rule, as soon as their list meets a condition."""
        eventually(lambda: condition(self.notifications(rule, **group)), explain=lambda: self.notifications(rule))
        return self.notifications(rule, **group)
