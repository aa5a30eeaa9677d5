"""A pytest plugin for the mark `needs`: a test whose requirement is missing is skipped, and fails on CI."""

import errno
import os
import shutil
import socket
import subprocess
from functools import cache
from importlib.util import find_spec

import pytest

from common.errors import FatalError
from nodes.hazelcast import java_and_jar_lookup
from scripts.launcher.background_processes import ROOT
from tests.support import cgroups

ROOT_RIGHTS = "root"  # to make network namespaces
JAVA = "java"  # Java and the Hazelcast jar
CGROUP = "cgroup"  # the right to limit processor time and memory
IPV6 = "ipv6"  # the loopback address ::1
SHIPPERS = ROOT / "build" / "shippers"  # filled by .ci/shippers
# The modules of the extra `test` in pyproject.toml, which `make test` does not install.
PACKAGES = {
    *("atheris", "axe_playwright_python", "django", "elasticsearch", "flask", "gunicorn", "hatchling"),
    *("logging_loki", "mcp_grafana", "playwright", "schemathesis", "sentry_sdk", "uv", "uvicorn"),
}
FIXTURE_NEEDS = {"runtime": (JAVA,), "wheel": ("hatchling", "uv")}
# Requirements that are tried, because a container may have the program and not the right to use it.
TRIED = {
    "git": ("git", "cat-file", "-e", "db34e4d"),  # to run earlier versions, which a shallow clone lacks
    "mount": ("unshare", "--mount", "true"),  # to mount a small disk
    "strace": ("strace", "-o", os.devnull, "true"),  # to make a disk fail
}


def pytest_pycollect_makemodule(module_path, parent):
    return Module.from_parent(parent, path=module_path)


class Module(pytest.Module):
    """A test file, which needs those of PACKAGES that it imports. Any other failed import is an error."""

    def collect(self):
        try:
            return super().collect()
        except self.CollectError as error:
            if isinstance(error.__cause__, ModuleNotFoundError):
                package = str(error.__cause__.name).partition(".")[0]
                _require({package} & PACKAGES)
            raise


@pytest.hookimpl(tryfirst=True)  # before the fixtures start
def pytest_runtest_setup(item):
    names = {name for mark in item.iter_markers("needs") for name in mark.args}
    for fixture in item.fixturenames:
        names.update(FIXTURE_NEEDS.get(fixture, ()))
    _require(names)


@cache
def is_missing(requirement):
    """True if this machine lacks a program, a package, a right, or a Java with the Hazelcast jar."""
    if requirement in PACKAGES:
        return find_spec(requirement) is None
    if requirement in (ROOT_RIGHTS, CGROUP):
        return os.geteuid() != 0 or (requirement == CGROUP and not cgroups.is_available())
    if requirement == JAVA:
        return not _has_java()
    if requirement == IPV6:
        with socket.socket(socket.AF_INET6) as probe:
            return probe.connect_ex(("::1", 9)) == errno.EADDRNOTAVAIL
    if shutil.which(requirement) is None:
        return not ("/" in requirement and (ROOT / "build" / requirement).exists())
    tried = TRIED.get(requirement)
    return tried is not None and subprocess.run(tried, check=False, capture_output=True).returncode != 0


def _has_java():
    try:
        java_and_jar_lookup.find()
    except FatalError:
        return False
    return True


def _require(names):
    missing = ", ".join(sorted(filter(is_missing, names)))
    if not missing:
        return
    if os.environ.get("CI"):
        pytest.fail(f"needs {missing}, which must not be missing on CI", pytrace=False)
    pytest.skip(f"needs {missing} (see tests/DESIGN.md)")
