"""Derives `@service` and `@host` from the fields of a message, however its shipper names them, or else from its text.

They work for the messages and segments of earlier releases too, because normally nothing is stored for them. Only if
a line has given a field that looks like a name but is none, as in `job=4711`, a note stores the right name.
"""

import re
from collections.abc import Mapping

from common.formats.ansi_colours import without_colours
from common.formats.line_prefixes import names_in
from common.protocol.log_message import FieldValue
from common.query.conditions.condition_tree import ERROR_SUBJECTS, RECORD_SUBJECTS, Builtin, Subject
from common.query.grouping.group_by_dimensions import LEVEL, TOPIC
from common.query.values.text_normalisation import HOST_NOTE, SERVICE_NOTE, as_text

SUBJECTS = {"@service": Builtin.SERVICE, "@host": Builtin.HOST}
# These names stand wherever the name of a field may, but their values are derived from other fields.
FROM_FIELDS = {**SUBJECTS, **RECORD_SUBJECTS}
# The subject of a term for each of these dimensions
DERIVED = {LEVEL: Builtin.LEVEL, TOPIC: Builtin.TOPIC, **FROM_FIELDS, **ERROR_SUBJECTS}

NOTE_OF: dict[Subject, str] = {Builtin.SERVICE: SERVICE_NOTE, Builtin.HOST: HOST_NOTE}
# The values by which a note says that there is no name, whatever the other fields say. The first one is Loki's.
DENIALS = {SERVICE_NOTE: "unknown_service", HOST_NOTE: "-"}
HANDLER_HOST = "handler.host"  # Our handler for Python's `logging` adds this field.
JOB = "job"  # inside a line, it names a service only if it is not an id and nothing else names one

# The first usable field counts. The application knows best, then what runs it, then what has shipped its log.
FIELDS: dict[Subject, tuple[str, ...]] = {
    Builtin.SERVICE: (
        SERVICE_NOTE,
        "@service",
        *("resource.service.name", "service.name", "service_name", "serviceName", "service", "Service"),
        *("app", "application", "Application"),
        # Kubernetes, by Fluent Bit and Fluentd, Beats, Vector, Loki and OpenTelemetry
        *("kubernetes.labels.app.kubernetes.io/name", "kubernetes.labels.app_kubernetes_io/name"),
        *("kubernetes.pod_labels.app.kubernetes.io/name", "app_kubernetes_io_name"),
        *("kubernetes.labels.app", "kubernetes.pod_labels.app", "resource.k8s.deployment.name", "k8s.deployment.name"),
        *("kubernetes.container_name", "kubernetes.container.name"),
        *("resource.k8s.container.name", "k8s.container.name"),
        # Docker
        *("compose_service", "swarm_service", "com.docker.compose.service", "attrs.com.docker.compose.service"),
        *("label.com.docker.compose.service", "container.labels.com_docker_compose_service"),
        *("container_name", "CONTAINER_NAME", "_container_name", "container.name", "resource.container.name"),
        *("prefix.container", "container"),
        # Syslog and the journal
        *("SYSLOG_IDENTIFIER", "syslog_identifier", "syslog.identifier", "prefix.program", "program", "PROGRAM"),
        *("programname", "appname", "app_name", "app-name", "log.syslog.appname", "ident", "syslogtag"),
        *("_SYSTEMD_UNIT", "SYSTEMD_UNIT", "systemd.unit", "systemd_unit", "unit", "_COMM"),
        *("ProviderName", "winlog.provider_name"),
        JOB,
        "collector.service",  # the collector's guess from the path of a file
    ),
    Builtin.HOST: (
        HOST_NOTE,
        "@host",
        *("resource.host.name", "_HOSTNAME", "log.syslog.hostname", "prefix.host"),
        # In a pod, `hostname` is the name of the pod.
        *("resource.k8s.node.name", "k8s.node.name", "kubernetes.host", "kubernetes.node.name"),
        *("kubernetes.pod_node_name", "host.name", "host.hostname", "host_name", "hostname", "HOSTNAME", "Hostname"),
        *("host", "HOST", "Host", "fromhost", "node_name", "nodename", "MachineName", "Computer", "instance"),
        "collector.host",
        HANDLER_HOST,
    ),
}

COLLECTOR_HOST = "collector.host"  # Each collected record has this field.

# LogQL's label for the service. It is `@service`, except that these labels come first, as users of Loki expect.
SERVICE_NAME, UNKNOWN_SERVICE = "service_name", DENIALS[SERVICE_NOTE]
SERVICE_LABELS = (SERVICE_NAME, "service", "app", "container", JOB)
# A pushed stream gets it only from the first of these labels, as by Loki's `discover_service_name`.
LOKI_SERVICE_LABELS = (
    *("service", "app", "application", "app_name", "name", "app_kubernetes_io_name"),
    *("container", "container_name", "k8s_container_name", "component", "workload", "job", "k8s_job_name"),
)

_UNKNOWN = re.compile(r"\s*|-|unknown_service(?::.*)?")  # what syslog, OpenTelemetry and Loki send for no name
_ID = re.compile(
    r"^[\W\d_]*+$|^0x|\d{4}"  # a number, or a name with a long one
    r"|(?<![a-z\d])(?=[a-z]*+\d)(?:[a-f\d]{6,}+|[a-z\d]{20,}+)(?![a-z\d])",  # a hash, a UUID, or a random word
    re.IGNORECASE,
)


def may_be_label(job: object) -> bool:
    """True for a name such as `shop/api`, false for the id of one job."""
    return type(job) is str and not _ID.search(without_colours(job))


def source_of(subject: Subject, text: str, fields: Mapping[str, FieldValue]) -> dict[Subject, str]:
    """Find the service or the host of a message, depending on `subject`, and where that name comes from.

    The result is {"app": "shop"} for the first usable field, {Builtin.TEXT: name} for a prefix in the text such as
    syslog's, or {} if there is no name. A *denial* is a stored note which says that the message has none, whatever its
    other fields suggest.
    """
    for field in FIELDS[subject]:
        if field in fields:
            name = name_in(field, as_text(fields[field]))
            if name is not None:
                return {} if is_denial(field, name) else {field: name}
    name = name_in_text(subject, text)
    return {Builtin.TEXT: name} if name else {}


def is_denial(field: str, name: str | None) -> bool:
    """True if a result of `name_in` says that the message has no name at all."""
    return field in DENIALS and name == DENIALS[field]


def name_in_text(subject: Subject, text: str) -> str | None:
    """The name in a syslog or Compose prefix, for a line whose prefix was not stored as fields."""
    service, host = names_in(without_colours(text))
    name = host if subject is Builtin.HOST else service
    return None if name == "-" else name


def name_in(field: str, value: str) -> str | None:
    """Clean up the value of one of FIELDS into the name of a service or a host. Return None if it names nothing.

    It removes colours and what shippers add, such as `.service` after a unit or `[pid]:` after a syslog tag.
    """
    value = without_colours(value)

    # `@service`, `@host` and the notes that ingestion writes hold the name exactly.
    if field in SUBJECTS or field in DENIALS:
        return value
    if field == "unit" and not value.endswith(".service"):  # it may be a unit of measurement
        return None
    if field.endswith(("unit", "UNIT")):
        value = value.removesuffix(".service")
    elif field == "syslogtag":
        value = value.removesuffix(":").partition("[")[0]
    elif "container" in field:
        value = value.removeprefix("/")
    return None if _UNKNOWN.fullmatch(value) else value
