"""Both programs print the corrected command, and run it only for a person who would otherwise get nothing."""

import shlex
import sys

import pytest

from scripts.client import Client, RefusedError
from scripts.command_line import program as cli
from scripts.light_cli import program as light
from scripts.shared.client_calls import ApiError


def full(arguments):
    try:
        return cli.main(arguments, standalone_mode=False) or 0
    except ApiError as error:
        sys.stderr.write(f"{error}\n")
        return 1


both_programs = pytest.mark.parametrize("program", [full, light.main])


@pytest.fixture
def run(shop, capsys, monkeypatch):
    def invoke(line, program=full, *, at_terminal=False, code=0):
        monkeypatch.setenv("NO_COLOR", "1")
        monkeypatch.setattr(sys.stdout, "isatty", lambda: at_terminal)
        assert code == program(["--url", shop, *shlex.split(line)])
        return capsys.readouterr()

    return invoke


@both_programs
@pytest.mark.parametrize(("query", "code"), [("level:error", 0), ("level===error", 1)])
def test_a_pipe_gets_the_literal_answer_and_a_terminal_the_corrected_one(run, program, query, code):
    line = f"read {query} --field=host=a --token secret"
    piped = run(line, program, code=code)
    assert "payment" not in piped.out
    assert "secret" not in piped.err

    pasted = run(piped.err.partition("try: threefold ")[2], program)
    shown = run(line, program, at_terminal=True)
    assert "running: threefold" in shown.err
    for printed in (pasted.out, shown.out):
        assert "payment 10" in printed
        assert "payment 9" not in printed


@pytest.mark.slow
@both_programs
def test_a_terminal_is_only_offered_a_correction_whose_meaning_is_in_doubt(run, program):
    shown = run("read index=security payment", program, at_terminal=True)
    assert "payment" not in shown.out
    assert "try: threefold" in shown.err
    assert 1 == shown.err.count("payment")  # The hint does not repeat the query.


@pytest.mark.slow
@both_programs
def test_a_query_with_matches_is_only_offered_its_correction(run, program):
    shown = run("read -- -level:error", program, at_terminal=True)
    assert "payment 9" in shown.out
    assert "payment" not in run(shown.err.partition("try: threefold ")[2], program).out


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("count level:error --by hots", "@host"),
        ("tail level:error -n1 --topic default", "payment 11"),
        ("fields level:error", "took"),
        ("patterns level:error", "payment"),
        ("query 'level:error | stats sum(tok)'", "300"),
        ("read 'payment | stats sum(took)' --limit 5", "300"),
    ],
)
def test_each_command_runs_its_correction(run, line, expected):
    assert expected in run(line, at_terminal=True).out


def test_neither_an_erasure_nor_a_saved_position_follows_a_guess(run, tmp_path):
    for line in (f"read level===error --position-file {tmp_path}/saved", "erase --query level=>error --yes"):
        assert "running" not in run(line, at_terminal=True, code=1).err
    assert [] == list(tmp_path.iterdir())
    assert "3\n" == run("count level=error").out


@pytest.mark.parametrize(("name", "program"), [("read", full), ("tail", full), ("fields", full), ("read", light.main)])
def test_since_takes_a_time(run, name, program):
    assert "error" in run(f"{name} -o json --since 2024-01-01T00:11Z", program).out
    assert "error" not in run(f"{name} -o json --since 15m", program).out


@pytest.mark.parametrize("options", ["--by host --by took", "--by host,took"])
def test_count_says_that_it_uses_one_of_two_fields(run, options):
    assert "--group host,took" in run(f"count {options}").err


@pytest.mark.slow
def test_a_corrected_count_keeps_its_groups_and_repeats_no_note(run):
    assert 1 == run("count level:error --by took --by host", at_terminal=True).err.count("is ignored")
    for query in ("level:error | count", "level:error | head 5"):
        assert ["a", "1", "b", "2"] == run(f"count '{query}' --by hots", at_terminal=True).out.split()[2:]
    refused = run("count 'level:error | top took' --by host", at_terminal=True, code=1)
    assert "leaves out by=host" in refused.err


@both_programs
def test_a_terminal_gets_short_rows_unless_it_asks_for_all(run, program):
    assert "ERROR payment 9 failed" in run("read payment", program, at_terminal=True).out
    assert "level=error" in run("read payment --full", program, at_terminal=True).out


@both_programs
def test_send_says_that_it_stores_the_name_of_a_file(run, program):
    assert "send < app.log" in run("send app.log --topic other", program).err


@pytest.mark.slow
def test_the_client_passes_a_suggestion_on(shop):
    with Client(shop) as client:
        for ask in (client.count, client.fields, client.patterns, client.table, client.compare):
            assert "level=error" == ask("level:error").suggestion
        with pytest.raises(RefusedError) as refusal:
            client.count("level===error _time:5m")
    assert "level=error" == refusal.value.suggestion
    assert {"from": "5m"} == refusal.value.suggestion.parameters
