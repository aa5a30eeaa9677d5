"""`make docs` generates this file from common/formats/collection_metadata_fields.py; do not edit it."""

import re

# Patterns for whole names, in the syntax that Python and JavaScript share. A leading underscore alone says nothing,
# because GELF gives one to each field of an application.
NAMES = (
    # The journal. UNIT, UNIT_RESULT, EXIT_STATUS and ERRNO say what happened, so they are not here.
    r"__(?:CURSOR|SEQNUM|SEQNUM_ID)|_(?:SOURCE)?_(?:REALTIME|MONOTONIC|BOOTTIME)_TIMESTAMP",
    r"_(?:PID|UID|GID|COMM|EXE|CMDLINE|CAP_EFFECTIVE|SELINUX_CONTEXT|AUDIT_SESSION|AUDIT_LOGINUID)",
    r"_(?:BOOT_ID|MACHINE_ID|STREAM_ID|HOSTNAME|TRANSPORT|LINE_BREAK|NAMESPACE|RUNTIME_SCOPE)",
    r"_(?:SYSTEMD|KERNEL|UDEV)_[A-Z_]+",
    r"PRIORITY|SYSLOG_(?:FACILITY|IDENTIFIER|PID|TIMESTAMP|RAW)",
    r"MESSAGE_ID|(?:USER_)?INVOCATION_ID|TID|CODE_(?:FILE|LINE|FUNC)",
    # systemd and journald repeat their sentences in these.
    r"JOB_(?:ID|TYPE|RESULT)|(?:KERNEL|INITRD|USERSPACE)_USEC|JOURNAL_(?:NAME|PATH)",
    r"(?:CURRENT_USE|MAX_USE|DISK_KEEP_FREE|DISK_AVAILABLE)(?:_PRETTY)?|(?:LIMIT|AVAILABLE)_PRETTY",
    # Docker: its driver for the journal, and its files
    r"CONTAINER_(?:ID|ID_FULL|NAME|TAG|LOG_EPOCH|LOG_ORDINAL|PARTIAL_[A-Z]+)|IMAGE_NAME",
    r"container_(?:id|image|name)|compose_service|log\.iostream",
    # Sentry's SDKs. The page of an error shows the two that hold JSON. sentry.shortened tells of lost content.
    r"sentry\.(?:exception|breadcrumbs|event_id|fingerprint|frame|platform|sdk|span_id)",
    # Ours. Those that tell of lost content, such as threefold.cut, are not here.
    r"collector\.(?:host|service)|handler\.host|log\.file\.(?:path|name)|threefold\.(?:format|numbers|example)",
)
STREAMS = ("stdout", "stderr")  # With another value, the field `stream` is the application's.


def is_bookkeeping(name: str, value: object = None) -> bool:
    if name == "stream":
        return value in STREAMS
    return re.fullmatch("|".join(NAMES), name) is not None
