"""Defines the *diagnosis*: what is wrong according to a facade's status, in a form that a program can follow."""

from typing import Annotated

from msgspec import Meta, Struct

from common.protocol.requests_and_replies import Reason
from common.protocol.roster_exchange import HOST_ENTRIES, HostEntries

MOST_PROBLEMS = 100
SUBJECT_CHARACTERS = 120
# Hosts log this about each host that is down. Stored rules search for the text, so it must not change.
HOST_DOWN = "a host of the cluster is down"
DOWN_HOST_FIELD = "cluster_host"  # the address of that host
SIDE_FIELD = "serving_hosts"  # the addresses of the hosts that the logging one reaches, separated by commas


class StatusProblem(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A warning of the status, or a reason why the cluster is not safe.

    Attributes:
        subject: what it is about, such as "the disk of 10.0.0.2:5002". It stays the same while `text` changes.
        text, remedy: what is wrong, and what to do.
        is_side_effect: another problem explains it, as a dead host explains that the others are not in sync with it.
        is_host_down: the problem is that a host does not answer.
    """

    subject: Annotated[str, Meta(max_length=SUBJECT_CHARACTERS)]
    text: Reason
    remedy: Reason = ""
    is_side_effect: bool = False
    is_host_down: bool = False


class Diagnosis(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """All problems that one facade sees at one time.

    Attributes:
        server: the host:port of that facade.
        silent: the addresses of the logging nodes that are down, and of their hosts. Their problems cannot be seen.
        uptime_s: for how long the logging node that started last has been running.
        hosts: the hosts of the cluster, the oldest first; none unless `threefold serve` runs it.
    """

    server: Reason = ""
    problems: Annotated[tuple[StatusProblem, ...], Meta(max_length=MOST_PROBLEMS)] = ()
    silent: Annotated[tuple[Reason, ...], Meta(max_length=HOST_ENTRIES)] = ()
    uptime_s: int = 0
    hosts: HostEntries = ()
