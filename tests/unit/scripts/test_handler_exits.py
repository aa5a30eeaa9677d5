"""Tests of scripts.client.handler.exits and configuration, on stand-ins for the functions that end a process."""

import logging
import os
import signal
from types import SimpleNamespace

import pytest

from scripts.client.handler import configuration
from scripts.client.handler.exits import ENDING, ExitHooks


@pytest.fixture
def calls(monkeypatch):
    """The calls of a hook that fails, and of the functions that it precedes."""
    noted = []

    def before_exit(name):
        noted.append(f"before {name}")
        raise KeyboardInterrupt

    for module, name in ENDING:
        monkeypatch.setattr(module, name, lambda *_, name=name: noted.append(name))
    hooks = ExitHooks(before_exit)
    hooks.install()
    hooks.install()
    return noted


@pytest.mark.parametrize("name", ["_exit", "execv", "execve"])
def test_the_hook_runs_once_and_its_failure_does_not_prevent_the_exit(calls, name):
    getattr(os, name)(0)
    assert [f"before {name}", name] == calls


@pytest.mark.parametrize(("action", "is_fatal"), [(signal.SIG_DFL, True), (signal.SIG_IGN, False)])
def test_only_a_signal_with_its_default_action_is_an_exit(calls, monkeypatch, action, is_fatal):
    monkeypatch.setattr(signal, "getsignal", lambda _number: action)
    signal.raise_signal(signal.SIGTERM)
    assert is_fatal == ("before raise_signal" in calls)


def test_an_exit_during_a_configuration_releases_the_lock_of_logging_for_a_while():
    with logging._lock, logging._lock:
        with configuration.unlocked():
            assert not configuration.is_configuring()
        assert configuration.is_configuring()


class _Kind(logging.NullHandler):
    pass


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_handler_that_a_configuration_removes_is_reported_unless_it_is_replaced(monkeypatch, capsys, is_replaced):
    monkeypatch.setattr(
        configuration, "threading", SimpleNamespace(Timer=lambda _s, check: SimpleNamespace(start=check))
    )
    monkeypatch.setattr(logging.root, "handlers", [_Kind() if is_replaced else logging.NullHandler()])
    configuration.watch(_Kind(), _Kind)
    assert is_replaced != ("removed the handler" in capsys.readouterr().err)
