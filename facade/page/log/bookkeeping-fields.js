// `make docs` generates this file from common/formats/collection_metadata_fields.py; do not edit it.
const NAMES = [
  /^(?:__(?:CURSOR|SEQNUM|SEQNUM_ID)|_(?:SOURCE)?_(?:REALTIME|MONOTONIC|BOOTTIME)_TIMESTAMP)$/,
  /^(?:_(?:PID|UID|GID|COMM|EXE|CMDLINE|CAP_EFFECTIVE|SELINUX_CONTEXT|AUDIT_SESSION|AUDIT_LOGINUID))$/,
  /^(?:_(?:BOOT_ID|MACHINE_ID|STREAM_ID|HOSTNAME|TRANSPORT|LINE_BREAK|NAMESPACE|RUNTIME_SCOPE))$/,
  /^(?:_(?:SYSTEMD|KERNEL|UDEV)_[A-Z_]+)$/,
  /^(?:PRIORITY|SYSLOG_(?:FACILITY|IDENTIFIER|PID|TIMESTAMP|RAW))$/,
  /^(?:MESSAGE_ID|(?:USER_)?INVOCATION_ID|TID|CODE_(?:FILE|LINE|FUNC))$/,
  /^(?:JOB_(?:ID|TYPE|RESULT)|(?:KERNEL|INITRD|USERSPACE)_USEC|JOURNAL_(?:NAME|PATH))$/,
  /^(?:(?:CURRENT_USE|MAX_USE|DISK_KEEP_FREE|DISK_AVAILABLE)(?:_PRETTY)?|(?:LIMIT|AVAILABLE)_PRETTY)$/,
  /^(?:CONTAINER_(?:ID|ID_FULL|NAME|TAG|LOG_EPOCH|LOG_ORDINAL|PARTIAL_[A-Z]+)|IMAGE_NAME)$/,
  /^(?:container_(?:id|image|name)|compose_service|log\.iostream)$/,
  /^(?:sentry\.(?:exception|breadcrumbs|event_id|fingerprint|frame|platform|sdk|span_id))$/,
  /^(?:collector\.(?:host|service)|handler\.host|log\.file\.(?:path|name)|threefold\.(?:format|numbers|example))$/,
];
const STREAMS = ["stdout", "stderr"];

/** True for a field that says how a line was collected, and not what happened. */
export function isBookkeeping({ name, value }) {
  return name === "stream" ? STREAMS.includes(value) : NAMES.some((names) => names.test(name));
}
