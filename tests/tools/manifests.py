"""`python -m tests.tools.manifests`: writes the manifests in docs/examples/kubernetes from the chart."""

import re

from tests.support.containers import EXAMPLES
from tests.support.kubernetes import CHART, run

FOLDER = EXAMPLES / "kubernetes"
FILES = ("hosts.yaml", "network-policy.yaml")


def manifest(name):
    options = ["--namespace=threefold", f"--values={FOLDER / 'values.yaml'}", f"--show-only=templates/{name}"]
    text = re.sub(r"(?m)^# Source: .*\n|^\n", "", run("helm", "template", "threefold", CHART, *options))
    return f"# `make manifests` writes this file from ../chart and values.yaml.\n{text}"


if __name__ == "__main__":
    for name in FILES:
        (FOLDER / name).write_text(manifest(name))
