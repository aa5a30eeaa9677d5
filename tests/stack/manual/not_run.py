"""The examples that test_manual.py does not run, each with its reason. It runs all others."""

import re
from dataclasses import dataclass


@dataclass(frozen=True)
class Exemption:
    """Some examples of one page."""

    page: str  # the name of its file, without .md
    pattern: str  # is searched in "heading: language: text"
    count: int  # of the examples that it covers, so that it cannot hide a new one
    reason: str  # the test that runs them, or why none can

    def covers(self, example):
        return f"/{example.page}".endswith(f"/{self.page}.md") and bool(re.search(self.pattern, str(example)))


ALL = ""
WALK = "tests/cluster/interface/test_walk.py"
HOSTS = "tests/cluster/test_host_runbooks.py"
SERVE = "tests/cluster/test_serve_runbooks.py"
GROWING = "tests/systemd/growing.py"
INDEX = "needs a package index"
SYSTEMD = "needs systemd and an account"

EXEMPTIONS = [
    # Another test runs these.
    Exemption("README", "^Kill two nodes", 8, WALK),
    Exemption("README", "threefold (serve|keys init)", 3, HOSTS),
    Exemption("README", "sudo threefold", 5, GROWING),
    Exemption("failover", "^(?!Pause|Watch)", 18, WALK),
    Exemption("install", "threefold serve", 1, HOSTS),
    Exemption("tutorial", ": (sh|toml): (?!pipx)", 26, "tests/cluster/test_tutorial.py"),
    Exemption("backup", "^(Back up the log|Verify)", 2, SERVE),
    Exemption("hosts", "^Remove a host|host by hand", 7, HOSTS),
    Exemption("hosts", "^Replace a dead host:", 2, GROWING),
    Exemption("hosts", "^Replace a disk", 3, SERVE),
    Exemption("hosts", "--moved-from", 1, "tests/cluster/test_identity.py"),
    Exemption("collect", "^Read files again", 3, "tests/unit/scripts/collector/test_reread_handover.py"),
    Exemption("export", ALL, 2, SERVE),
    Exemption("retention", "cluster compact", 1, SERVE),
    Exemption("hosts", "^Grow", 5, GROWING),
    Exemption("hosts", "^Change a setting", 6, "tests/systemd/changed_settings.py"),
    Exemption("hosts", "^Without", 5, HOSTS),
    Exemption("stolen-host", ALL, 5, "tests/systemd/lock_out.py"),
    Exemption("https", ALL, 4, "tests/interface/http/test_https.py"),
    Exemption("opentelemetry", ALL, 14, "tests/interface/otel/test_launchers.py"),
    Exemption("iceberg", ": sql:", 3, "tests/cluster/iceberg/test_export.py"),
    Exemption("kubernetes", ": yaml:", 1, "tests/support/kubernetes.py"),
    Exemption("operation", "threefold serve|^Rolling restart", 2, SERVE),
    Exemption("production", "^Further machines", 2, GROWING),
    Exemption("production", "^(?!Further machines).*: sh:", 4, "tests/systemd/scenarios.py"),
    Exemption("backup", "^Restore", 2, SERVE),
    Exemption("backup", "^Send again.*setup --refill", 1, "tests/systemd/lifecycle.py"),
    Exemption("backup", "^Send again.*collect --refill", 1, "tests/cluster/log/test_restore_under_collectors.py"),
    Exemption("sentry", ": (sh|toml):", 4, "tests/interface/sentry/test_sdks.py"),
    Exemption("backup", "^On a new machine", 8, "tests/systemd/total_loss.py"),
    Exemption("backup", "^When all machines", 6, "tests/systemd/total_loss.py"),
    Exemption("single-sign-on", ALL, 2, "tests/interface/page/test_single_sign_on.py"),
    Exemption("tokens", "^Require tokens", 2, "tests/stack/manual/setting.py"),
    Exemption("tokens", "^(Add and revoke|Rotate)", 6, "tests/cluster/test_runbooks.py"),
    # No test runs these as they are written. Try them by hand when they change.
    Exemption("failover", "^Pause", 3, "finds its process by a fixed port"),
    Exemption("failover", "^Watch", 2, "needs Hazelcast's Management Center, a separate download"),
    Exemption("README", "pipx", 2, INDEX),
    Exemption("README", "sh: make", 2, "runs the demo or the tests"),
    Exemption("install", "pipx", 1, INDEX),
    Exemption("install", "^On a server", 2, SYSTEMD),
    Exemption("tutorial", "pipx", 1, INDEX),
    Exemption("python", "pip install", 1, INDEX),
    Exemption("mcp", "^Set it up", 2, "needs a coding agent"),
    Exemption("shipping", ": (yaml|alloy):", 4, "needs the shipper"),
    Exemption("sentry", ": (python|js):", 3, "parts of a user's program"),
    Exemption("source-maps", ": js:", 2, "the settings of a user's build; see tests/interface/sentry"),
    Exemption("source-maps", ": sh:", 1, "needs a host with tokens and the topic `browser`"),
    Exemption("sentry", ": nginx:", 1, "needs three hosts and a certificate"),
    Exemption("containers", "sh: docker", 6, "needs Docker"),
    Exemption("kubernetes", "sh: .*(docker|helm)", 5, "needs Docker and Kubernetes"),
    Exemption("iceberg", ": (sh|yaml):", 3, "needs a catalog, or costs too much here"),
    Exemption("operation", "runuser", 1, SYSTEMD),
    Exemption("operation", "^Move or copy it", 2, "needs a stopped host"),
    Exemption("backup", "threefold repair", 2, "needs a stopped host"),
    Exemption("upgrade", "^Upgrade: sh", 3, SYSTEMD),
]


def is_run(example):
    return not any(exemption.covers(example) for exemption in EXEMPTIONS)
