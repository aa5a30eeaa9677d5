"""Derives the workload of a pod from its name, by the rules with which Kubernetes' controllers make that name.

| workload | pod |
| --- | --- |
| StatefulSet | NAME-ORDINAL |
| DaemonSet, Job | NAME-RANDOM |
| Deployment | NAME-HASH-RANDOM |
| CronJob | NAME-MINUTES-RANDOM, or with an index before RANDOM |
| static pod | NAME-NODE |

All that precedes RANDOM is truncated to 58 characters. The index of a plain Job stays in the name, because a number
there may just as well belong to it, as in `nvidia-driver-535`.

Only the name is known, because the collector does not use the Kubernetes API. So a pod without a controller loses the
end of its name if that looks generated. A line's own `app` is stored as `app_extracted`.
"""

import re

NODE = "k8s.node.name"  # for `@host`, it outranks the `hostname` that a program logs, which is the name of its pod
WORKLOAD = "app"  # Loki's label for it. For `@service`, it outranks the container.
GENERATED_CHARACTERS = 63  # limit on the name of a pod that a controller generates
RANDOM_CHARACTERS = 5  # at the end of such a name

_RANDOM = re.compile(rf"[bcdfghjklmnpqrstvwxz2456789]{{{RANDOM_CHARACTERS}}}")
_HASH = "[4-9bcdf]"  # the ten characters to which the decimal digits of a 32-bit hash are mapped
_MINUTES = r"(?:2[5-9]|[3-9]\d)\d{6}"  # since 1970, from 2017 on; unlike a date such as 20261124
_OWNER = re.compile(rf"-(?:{_HASH}{{6,10}}|{_MINUTES}(?:-\d+)?)$")
_TRUNCATED_OWNER = re.compile(rf"-(?:{_HASH}{{1,10}}|\d{{5,8}})$")  # a CronJob's name leaves room for five digits
_TRUNCATED_INDEXED = re.compile(r"(?<=^.{45})(.*?)-[23]\d{0,7}-\d+$")  # the index replaces the end of the minutes
_ORDINAL = re.compile(r"-(?:0|[1-9]\d*)$")
_STATIC = re.compile(r"_[0-9a-f]{32}/")  # the folder of another pod ends in a UUID, which has hyphens


def with_workload(fields: dict[str, str], node: str) -> dict[str, str]:
    """Return a log file's fields, with the workload (such as a Deployment) and the node added if it is a pod's log."""
    if not (pod := fields.get("k8s.pod.name")):
        return fields

    # A static pod has no controller. Its name ends with its node's, and its folder with a hash instead of a UUID.
    is_static = _STATIC.search(fields["log.file.path"]) and pod.endswith(f"-{node}")
    workload = pod.removesuffix(f"-{node}") if is_static else workload_of(pod)
    return fields | {WORKLOAD: workload, NODE: node}


def workload_of(pod: str) -> str:
    """Return the workload's name for a pod, such as `shop` for `shop-7d9f8b6c54-x2kqp`, and `db` for `db-0`.

    A name that no controller can have generated is returned unchanged.
    """
    # Kubernetes ends a generated name with a hyphen and 5 random characters. If the name would exceed 63 characters, it
    # cuts what precedes those 5, and so the hyphen may be missing.
    prefix, suffix = pod[:-RANDOM_CHARACTERS], pod[-RANDOM_CHARACTERS:]
    is_full = len(pod) == GENERATED_CHARACTERS
    has_hyphen = prefix.endswith("-")
    has_random_suffix = _RANDOM.fullmatch(suffix) and (has_hyphen or is_full)
    if not has_random_suffix:
        return _ORDINAL.sub("", pod)  # as in a StatefulSet
    if not has_hyphen:
        return _TRUNCATED_OWNER.sub("", prefix)  # The name was truncated, perhaps within its hash or its minutes.

    # Remove a Deployment's hash, or a CronJob's time in minutes. If a name of full length has neither, it may be that
    # of an indexed CronJob, in which the index has overwritten the end of the minutes.
    name, removed = _OWNER.subn("", prefix.removesuffix("-"))
    if is_full and not removed:
        return _TRUNCATED_INDEXED.sub(r"\1", name)
    return name
