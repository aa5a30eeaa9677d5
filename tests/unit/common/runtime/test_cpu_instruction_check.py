"""Tests of the check of the processor; an emulator provides old ones."""

import contextlib
import os
import subprocess
import sys
from types import SimpleNamespace

import pytest

from common.errors import FatalError
from common.runtime import cpu_instruction_check
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import write_config

QEMU = "qemu-x86_64-static"
emulated = pytest.mark.needs(QEMU if os.uname().machine == "x86_64" else "an x86-64 machine")


def run_on(model, *arguments, **environ):
    """Run Python on one of QEMU's processors."""
    command = [QEMU, "-cpu", model, sys.executable, *map(str, arguments)]
    return subprocess.run(
        command, cwd=ROOT, env=os.environ | environ, capture_output=True, text=True, timeout=120, check=False
    )


@pytest.mark.slow
@emulated
@pytest.mark.parametrize(
    "program", ["nodes logging --port 5002", "scripts.cli serve", "scripts.cli restore s3://logs/production"]
)
def test_a_program_that_needs_pyarrow_refuses_an_old_processor(program, tmp_path):
    """It says so at its start, in one sentence, and has stored nothing."""
    write_config(tmp_path / "config.toml")
    ended = run_on("qemu64", "-m", *program.split(), THREEFOLD_CONFIG=str(tmp_path / "config.toml"))

    assert 1 == ended.returncode
    assert 1 == len(ended.stderr.splitlines())
    assert "SSE4.2" in ended.stderr
    assert [] == list(tmp_path.rglob("*.sqlite"))


@pytest.mark.slow
@emulated
def test_the_oldest_accepted_processor_runs_pyarrow():
    """So the check asks for all that the installed version needs."""
    model = ",+".join(["qemu64", *(name.replace("_", ".") for name in cpu_instruction_check.FEATURES)])
    code = """
import io, pyarrow as pa, pyarrow.compute as pc, pyarrow.parquet as pq
from common.runtime import cpu_instruction_check
cpu_instruction_check.check()
pq.write_table(pa.table({"msg": ["disk full", "ok"] * 500}), file := io.BytesIO(), compression="zstd")
print(pc.sum(pc.match_substring_regex(pq.read_table(file)["msg"], "disk")))
"""
    assert "500\n" == run_on(model, "-c", code).stdout


@pytest.mark.parametrize(
    ("text", "missing"),
    [
        ("model\t: 15\nflags\t\t: fpu sse2 ssse3 popcnt\n", ["sse4_1", "sse4_2"]),
        ("flags\t\t: ssse3 sse4_1 sse4_2 popcnt\nvmx flags\t: ept\n", []),
        ("Features\t: fp asimd\n", []),
        (None, []),
    ],
)
def test_without_glibc_linux_names_the_features(tmp_path, text, missing):
    """A processor about which nothing is known is not refused."""
    if text:
        (tmp_path / "cpuinfo").write_text(text)
    assert missing == cpu_instruction_check.missing_in_cpuinfo(tmp_path / "cpuinfo")


@pytest.mark.parametrize(
    ("machine", "by_glibc", "is_refused"), [("x86_64", None, True), ("x86_64", [], False), ("aarch64", None, False)]
)
def test_the_features_that_linux_lists_count_only_if_glibc_does_not_know_them(
    monkeypatch, machine, by_glibc, is_refused
):
    monkeypatch.setattr(cpu_instruction_check, "os", SimpleNamespace(uname=lambda: SimpleNamespace(machine=machine)))
    monkeypatch.setattr(cpu_instruction_check, "_missing_in_cpuid", lambda: by_glibc)
    monkeypatch.setattr(cpu_instruction_check, "missing_in_cpuinfo", lambda: ["sse4_2"])
    with pytest.raises(FatalError, match=r"lacks SSE4\.2") if is_refused else contextlib.nullcontext():
        cpu_instruction_check.check()
