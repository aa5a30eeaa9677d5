"""Defines the types of the settings for Loki's API, which are keys of the table `[facade]` in config.toml."""

from typing import Annotated

from msgspec import Meta

LabelName = Annotated[
    str, Meta(pattern=r"^[A-Za-z_][A-Za-z0-9_]{0,127}\Z", title="the name of a label", examples=["k8s_pod_name"])
]
LOKI_LABELS = (
    *("service_name", "job", "instance", "app", "host", "namespace"),
    *("container", "container_name", "env", "unit", "filename"),
)

LokiLabels = Annotated[
    tuple[LabelName, ...],
    Meta(
        min_length=1,
        max_length=16,
        description="fields that Grafana shows as labels, for records that were not pushed to Loki's API",
    ),
]
