"""Sets up the collector as a systemd service, either beside a host or alone on a machine that only sends its logs.

It writes the unit, the file of sources (SOURCES) and the file with the server's URL and token (ENVIRONMENT). The
`plan_*` functions only add steps to a `SetupPlan`, which runs them after the user has confirmed.
"""

import json
import os
import re
import shlex
import shutil
import socket
import tomllib
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from ..client.client import Client
from ..client.errors import Error
from ..collector import options
from ..collector.file_listing import is_excluded, matches_path
from ..collector.options import SERVICE_STATE as STATE
from ..collector.problem_reports import NO_HEARTBEAT, RETRYING, STORED_AGAIN
from ..machine.files_programs_systemd import (
    COLLECTOR_ENVIRONMENT,
    SETTINGS,
    SOURCES,
    UNITS,
    Machine,
    SetupError,
    variables_in,
)
from ..machine.service_installation import TEMPORARY, plan_program
from ..machine.setup_plan import HIDDEN, SetupPlan, ask_secret, say
from .invitation_codes import refuse_code_in
from .source_selection import SourceTable, find_sources, name_of, source_for
from .unit_templates import template

UNIT = "threefold-collect.service"
ENVIRONMENT = COLLECTOR_ENVIRONMENT
CERTIFICATES = f"{SETTINGS}/server-ca.pem"
HISTORY_DAYS = 30  # how far back a new collector reads, and the default retention
DISCOVER = 'discover = "1m"'
TEST_LINE_SERVICE = "threefold-setup"
WATCH_S = 6  # A collector with a wrong setting ends within this time.
RETRY_S = 5.0
NOT_STARTED = f"Nothing was started. Edit the files in {SETTINGS}, and run the command again without --no-start."


class CollectorConfig(NamedTuple):
    """What an earlier run, or the user, has configured.

    Attributes:
        command: the ExecStart of the unit; None if there is no unit.
        document: the content of SOURCES; empty if there is a unit that does not read it.
        inputs: the patterns in both, and the names of their other inputs, such as `journal`.
    """

    command: str | None
    document: Mapping[str, Any]
    inputs: set[str]

    def excludes(self, file: str, added: Sequence[SourceTable]) -> bool:
        """True if SOURCES excludes a file at its top level, or in each matching source, including the `added` ones."""
        if is_excluded(file, _list_of(self.document, "exclude")):
            return True
        matching = [
            source
            for source in (*_sources_in(self.document), *added)
            if any(matches_path(pattern, file) for pattern in _list_of(source, "patterns"))
        ]
        return bool(matching) and all(is_excluded(file, _list_of(source, "exclude")) for source in matching)


def set_up_alone(
    machine: Machine,
    url: str,
    ca_file: str | None,
    patterns: Sequence[str],
    *,
    environment: str | None = None,
    no_start: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    """Run `threefold setup --collector URL`: plan a collector that sends to that server, and carry the plan out.

    An existing ENVIRONMENT is kept, and must name the same URL. Raises SetupError.
    """
    if not re.fullmatch(r"https?://[^@\n]+", url):
        raise SetupError("--collector needs the URL of a server, without a password, such as https://logs.example:5000")
    plan = SetupPlan(machine, is_dry_run=dry_run)
    program = plan_program(plan)

    # Test the connection: with the saved token if there is one, or else with a new one, which is then saved.
    if machine.has(ENVIRONMENT):
        variables = read_variables(machine)
        if variables.get("FACADE_URL", "").rstrip("/") != url.rstrip("/"):
            plan.refuse(f"{ENVIRONMENT} does not name {url}: edit it, and run this command again")
        plan.note(f"{ENVIRONMENT} is kept as it is, with its token")
        token = variables.get("FACADE_TOKEN", "")
        plan.add(f"send a test line to {url}", partial(send_test_line, url, token, variables.get("FACADE_CA_FILE")))
    else:
        ca_file = ca_file or os.environ.get("FACADE_CA_FILE")
        plan.add(
            f"ask for a token, send a test line to {url}, and write {ENVIRONMENT}",
            partial(_test_and_save_connection, machine, url, ca_file),
            environment_text(url, HIDDEN, CERTIFICATES if ca_file else ""),
        )

    plan_alone(plan, program, patterns, url, environment=environment, no_start=no_start)
    plan.carry_out(is_confirmed=yes)
    if dry_run:
        return
    done = f"{url} has stored a test line, and the collector is running. Search there for @host={socket.gethostname()}"
    say(f"\n{NOT_STARTED if no_start else done}")


def plan_alone(
    plan: SetupPlan,
    program: str,
    patterns: Sequence[str],
    server: str,
    *,
    environment: str | None = None,
    no_start: bool,
) -> None:
    """Add the files and the start of a collector that sends to a `server` on another machine."""
    machine = plan.machine
    plan_files(plan, program, patterns, since=f"{HISTORY_DAYS}d", has_local_log=False, environment=environment)
    # A collector was run by hand before. Its saved positions are not taken over, because it may have sent to another
    # server.
    if not machine.has(STATE) and (trial := _trial_state(machine)):
        plan.note(
            f"the lines that an earlier collector has read are sent again; if {server} has them already, "
            f"first run `sudo cp -a {trial} {STATE}`"
        )
    if not no_start:
        plan.add(
            f"start {UNIT} with its current files, and check that it keeps running",
            partial(_start_and_watch, machine),
        )


def add_patterns(
    machine: Machine,
    patterns: Sequence[str],
    *,
    environment: str | None = None,
    no_start: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    """Run `threefold setup --add PATTERNS`: add sources to the installed collector, and restart it.

    An `environment` applies only to these sources. Raises SetupError.
    """
    _check_environment(environment)
    plan = SetupPlan(machine, is_dry_run=dry_run)
    config = read_config(machine)
    if SOURCES not in (config.command or "") or not machine.has(SOURCES):
        plan.refuse(f"--add needs a {UNIT} that reads {SOURCES}: run setup without --add")

    # Build one source for each distinct pattern.
    excludes = partial(config.excludes, added=())
    checked = dict.fromkeys(_checked_pattern(plan, pattern) for pattern in patterns)
    sources = [source_for(plan, pattern, excludes, has_journal="journal" in config.inputs) for pattern in checked]
    if environment is not None:
        if configured := [pattern for pattern in checked if pattern in config.inputs]:
            plan.refuse(f"{configured[0]} is collected already: set `environment` in its source in {SOURCES}")
        sources = [source | {"environment": environment} for source in sources]

    _plan_additions(plan, config, (), sources)
    if not no_start:
        plan.add(f"restart {UNIT} if its files have changed", partial(_start_and_watch, machine))
    plan.carry_out(is_confirmed=yes)


def plan_files(
    plan: SetupPlan,
    program: str,
    patterns: Sequence[str],
    *,
    since: str,
    has_local_log: bool,
    environment: str | None = None,
) -> None:
    """Add the steps that write the collector's file of sources and its unit, or that extend an existing setup.

    The sources are those discovered on this machine, and the user's `patterns`. `since` is how far back a new source is
    read, and "" means everything. `has_local_log` says that a host on this machine already has stored messages.
    `environment` names that of the machine.
    """
    _check_environment(environment)
    machine = plan.machine

    # Combine the user's patterns with the sources that are discovered on this machine.
    given: list[SourceTable] = [{"patterns": [_checked_pattern(plan, pattern)]} for pattern in patterns]
    config = read_config(machine)
    chosen = config.inputs.union(*(source["patterns"] for source in given))
    available = find_sources(plan, chosen, partial(config.excludes, added=given))
    discovered = [source for source in available if source not in given]
    sources = [*discovered, *given]

    # A unit exists already. It can be extended only if it reads SOURCES.
    if config.command is not None:
        plan.note(f"{UNIT} keeps its positions, and your edits of its files")
        if SOURCES in config.command:
            _plan_environment(plan, config, environment)
            _plan_additions(plan, config, discovered, given)
        elif environment:
            plan.refuse(f"{UNIT} does not read {SOURCES}: add --environment to its ExecStart, and leave it out here")
        elif _unconfigured_sources(given, config.inputs):
            plan.refuse(f"{UNIT} does not read {SOURCES}: add the patterns to its ExecStart, and leave them out here")
        else:
            _note_missing(plan, discovered, f"the ExecStart of {UNIT}", config.inputs)
        return

    # This is a new unit. If the log has messages but there are no saved positions, old lines might be stored twice.
    _refuse_other_collector(plan)
    if has_local_log and not _plan_positions(plan):
        since = "now"
    if machine.has(SOURCES):
        _plan_environment(plan, config, environment)
        _plan_additions(plan, config, discovered, given)
    if since == "now":
        plan.note(f"the log may have this machine's old lines already; `since` in {SOURCES} decides which are read")

    # Write the file of sources, described as in "collect, with the history of the last 30d," and their names.
    listing = "".join(f"\n       {name_of(source)}" for source in sources)
    history = {"": "", "now": ", from now on,"}.get(since, f", with the history of the last {since},")
    place = f" for the environment {environment}" if environment else ""
    plan.add_file(SOURCES, sources_text(sources, since, environment), f"collect{place}{history}{listing}")
    # The comment above the example's ExecStart is about its flags, so it is replaced, too.
    command = f"ExecStart={program} collect --state {STATE} --sources {SOURCES}"
    plan.add_file(f"{UNITS}/{UNIT}", re.sub(r"#.*\nExecStart=.*", command, template(UNIT)), "the collector")


def environment_text(url: str, token: str, ca_file: str) -> str:
    """Return the content of ENVIRONMENT for a connection. Raises SetupError if a value has a line break."""
    variables = {"FACADE_URL": url.strip(), "FACADE_TOKEN": token.strip(), "FACADE_CA_FILE": ca_file}
    for name, value in variables.items():
        # A value may come from a server. A second line would set any variable, also for root's steps of the backup.
        if "\n" in value or "\r" in value:
            raise SetupError(f"cannot write {ENVIRONMENT}: the value of {name} has a line break")
    return "".join(f"{name}={value}\n" for name, value in variables.items() if value)


def read_variables(machine: Machine) -> Mapping[str, str]:
    return variables_in(machine.read(ENVIRONMENT))


def save_token(machine: Machine, token: str) -> None:
    """Replace the token in ENVIRONMENT, and keep all other variables."""
    other_lines = re.sub(r"(?m)^FACADE_TOKEN=.*\n?", "", machine.read(ENVIRONMENT))
    token_line = environment_text(url="", token=token, ca_file="")  # Empty values get no line.
    machine.write(ENVIRONMENT, token_line + other_lines, 0o600)


def read_config(machine: Machine) -> CollectorConfig:
    """Find out what the installed collector reads, from its unit's command line and from SOURCES."""
    command = machine.command_of(UNIT)
    document = _read_sources(machine) if command is None or SOURCES in command else {}
    inputs = _inputs_of(document)

    # Add the words of the command line: patterns as they are, and options as keys, so `--journal-dir=X` gives
    # `journal_dir`. The values of options are skipped.
    with_value = {option.name for option in options.OPTIONS if option.metavar}
    try:
        words = iter(shlex.split(command or ""))
    except ValueError as error:
        raise SetupError(f"cannot read the ExecStart of {UNIT}: {error}") from error
    for word in words:
        inputs.add(word[2:].partition("=")[0].replace("-", "_") if word.startswith("--") else word)
        if word in with_value and word != "--docker-dir":  # Docker's folder is an input, like a pattern.
            next(words, None)
    return CollectorConfig(command, document, inputs)


def state_folder(machine: Machine) -> str:
    """The --state of the collector's unit."""
    option = re.search(r"""--state[ =]+["']?([^\s"']+)""", machine.command_of(UNIT) or "")
    return option[1] if option else STATE


def start(machine: Machine) -> None:
    """Start the collector, or restart it if its files have changed since its start."""
    machine.start(UNIT)
    machine.restart_if_edited(UNIT, SOURCES, ENVIRONMENT)


def show_warnings(machine: Machine, *, has_delivered: bool = False) -> list[str]:
    """Print the latest warnings of the running collector, and return all its latest lines."""
    invocation = machine.run("systemctl", "show", "--property=InvocationID", "--value", UNIT)
    # The collector repeats a warning every ten minutes.
    output = machine.run("journalctl", f"_SYSTEMD_INVOCATION_ID={invocation}", "--since=-11min", "--output=cat")
    lines = output.splitlines()
    for line in lines:
        is_outdated = has_delivered and line.endswith(RETRYING)
        if re.match("threefold collect: (warning|error)", line) and not is_outdated:
            say(f"  {line}")
    return lines


def _checked_pattern(plan: SetupPlan, typed: str) -> str:
    """Return a pattern as an absolute path. Refuse the plan if it names a folder, or is in a temporary folder."""
    refuse_code_in(typed)
    pattern = str(Path(typed).expanduser().absolute())
    if pattern.startswith(TEMPORARY):
        plan.refuse(f"a service cannot see the temporary folder of {pattern}: write that log to /var/log instead")
    if os.path.isdir(plan.machine.path(pattern)):  # noqa: PTH112 (never raises)
        plan.refuse(f"{pattern} is a folder: name its files, such as '{pattern}/*.log'")
    return pattern


def _check_environment(environment: str | None) -> None:
    """Raise SetupError if the collector would refuse the value of --environment. None means that it was not given."""
    try:
        if environment is not None:
            options.checked_environment(environment)
    except ValueError as error:
        raise SetupError(str(error)) from error


def _read_sources(machine: Machine) -> dict[str, Any]:
    try:
        return tomllib.loads(machine.read(SOURCES).removeprefix("\N{BYTE ORDER MARK}"))
    except tomllib.TOMLDecodeError as error:
        raise SetupError(f"{SOURCES} is not valid TOML in UTF-8: {error}") from error


def _inputs_of(document: Mapping[str, Any]) -> set[str]:
    """The patterns and Docker's folders in a file of sources, and the keys that its tables set."""
    inputs = set[str]()
    for table in _sources_in(document):
        inputs.update(_list_of(table, "patterns"), _list_of(table, "docker_dir"), _list_of(table, "docker-dir"))
        inputs.update(key.replace("-", "_") for key, value in table.items() if value)
    return inputs


def _sources_in(document: Mapping[str, Any]) -> list[SourceTable]:
    tables = list(document.get("source") or document.get("sources", []))
    if not all(isinstance(table, dict) for table in tables):
        raise SetupError(f"each source in {SOURCES} needs double brackets: [[source]]")
    return tables


def _list_of(table: Mapping[str, Any], key: str) -> list[str]:
    """The value of a key that takes one text or several."""
    value = table.get(key, [])
    return list(map(str, value if isinstance(value, list) else [value]))


def sources_text(sources: Sequence[SourceTable], since: str, environment: str | None = None) -> str:
    """The file of sources for a new collector."""
    lines = [f"# See docs/use/collect.md. After a change: systemctl restart {UNIT}", 'heartbeat = "1m"']
    lines.append(f"{DISCOVER}  # `threefold sources` lists the logs that no source below covers")
    if since:
        lines.append(f'since = "{since}"  # applies only when a source is read for the first time')
    if environment:
        lines.append(_environment_line(environment))
    return "\n".join(lines) + "\n" + _as_toml_tables(sources)


def _environment_line(environment: str) -> str:
    return f"environment = {_as_toml(environment)}  # for the records that name none themselves"


def _as_toml(value: object) -> str:
    """Format a value as TOML. A dict becomes an inline table, and for the other values JSON is valid TOML."""
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {_as_toml(inner)}" for key, inner in value.items()) + " }"
    return json.dumps(value, ensure_ascii=False)


def _as_toml_tables(sources: Sequence[SourceTable]) -> str:
    """Format the sources as `[[source]]` tables, each after an empty line."""
    lines = []
    for source in sources:
        lines += ["", "[[source]]"]
        lines += [f"{key} = {_as_toml(value)}" for key, value in source.items()]
    return "\n".join(lines) + "\n"


def _plan_environment(plan: SetupPlan, config: CollectorConfig, environment: str | None) -> None:
    """Add a step that writes the value of --environment, such as "staging", into the existing file SOURCES.

    No step is needed if the option was not given, or if the file has that value. Another value refuses the plan.
    """
    configured = config.document.get("environment")
    if environment in (None, configured):
        return
    if configured is not None:
        # This raises SetupError, except in a dry run, which only notes the reason and continues.
        plan.refuse(f"{SOURCES} has the environment {configured}: change it there, and leave out --environment")
    line = f"{_environment_line(str(environment))}\n"

    def prepend() -> None:
        # The key goes first, because at the end of the file it would belong to the last source. A byte order mark is
        # removed, because it would end up in the middle of the text.
        plan.machine.rewrite(SOURCES, line + plan.machine.read(SOURCES).removeprefix("\N{BYTE ORDER MARK}"))

    plan.add(f"name the environment {environment} in {SOURCES}; stored lines stay without it", prepend, line)


def _plan_additions(
    plan: SetupPlan, config: CollectorConfig, discovered: Sequence[SourceTable], given: Sequence[SourceTable]
) -> None:
    """Add a step that appends the user's `given` sources to the existing SOURCES, unless it has them already.

    The `discovered` sources that it lacks are only mentioned in a note.
    """
    _note_missing(plan, discovered, SOURCES, config.inputs)
    if "discover" not in {*config.document, *config.inputs}:
        plan.note(f"for Sources to list the logs that are not collected, write {DISCOVER} at the top of {SOURCES}")
    if new := _unconfigured_sources(given, config.inputs):
        names = ", ".join(map(name_of, new))
        since = config.document.get("since")
        # "now" kept the first sources from being stored twice. A new source was never stored, so it gets history.
        if str(since).lower() == "now":
            since = f"{HISTORY_DAYS}d"
            new = [source | {"since": since} for source in new]
        if since:
            names += f", with the history of the last {since}"
        plan.add(
            f"add to {SOURCES}: {names}",
            partial(plan.machine.append, SOURCES, _as_toml_tables(new)),
            _as_toml_tables(new),
        )


def _note_missing(plan: SetupPlan, sources: Sequence[SourceTable], place: str, inputs: set[str]) -> None:
    """Name the sources that an existing configuration does not mention. They may have been removed on purpose."""
    if names := ", ".join(map(name_of, _unconfigured_sources(sources, inputs))):
        plan.note(f"to collect these too, add them to {place}, and restart the collector: {names}")


def _unconfigured_sources(sources: Sequence[SourceTable], inputs: set[str]) -> list[SourceTable]:
    """Return the sources that the collector does not read yet.

    `inputs` names what it reads already, such as {"journal", "/var/log/nginx/*.log"}.
    """
    return [source for source in sources if inputs.isdisjoint(_input_names(source))]


def _input_names(source: SourceTable) -> list[str]:
    """Return the names by which an existing configuration may refer to a source.

    These are its patterns, or its Docker folder, or else its first key, such as "journal" for {"journal": True}.
    """
    first_key = next(iter(source))
    names = source.get("patterns") or _list_of(source, "docker_dir") or [first_key]
    if "docker" in source:  # {"docker": True} means the same as naming Docker's default folder.
        return [*names, options.DOCKER_FOLDER]
    return names


def _refuse_other_collector(plan: SetupPlan) -> None:
    """Refuse the plan if a `threefold collect` process is already running, because lines would be stored twice."""
    for process in plan.machine.glob("/proc/[0-9]*"):
        if re.search(r"(threefold|scripts\.cli)\0(.*\0)?collect\0", plan.machine.read(f"{process}/cmdline")):
            plan.refuse(
                f"a collector is already running as process {Path(process).name}, and two would store each line twice: "
                f"stop it. If it has a --state and sends to the same log, move that folder to {STATE}"
            )


def _plan_positions(plan: SetupPlan) -> bool:
    """Check whether a new collector service has read positions from which it can continue.

    They are either in its own state folder, or in that of a collector that was run by hand (a trial). In the second
    case, this adds a step that copies them.
    """
    machine = plan.machine
    if machine.has(STATE):
        return machine.has(f"{STATE}/state.sqlite")
    # Even if the trial has sent to another log, its positions skip fewer lines than a start from now.
    if trial := _trial_state(machine):
        description = f"copy {trial} to {STATE}: the service continues where that collector stopped"
        plan.add(description, partial(_copy_state, machine, trial))
    return bool(trial)


def _trial_state(machine: Machine) -> str | None:
    """Return the newest state folder of a collector that root or the sudo user ran by hand, or None."""
    homes = ("/root", os.path.expanduser(f"~{os.environ.get('SUDO_USER', 'root')}"))  # noqa: PTH111 (never raises)
    files = [file for home in homes for file in machine.glob(f"{home}/.local/state/threefold-collect/state.sqlite")]
    if not files:
        return None
    return str(Path(max(files, key=lambda file: machine.path(file).stat().st_mtime)).parent)


def _copy_state(machine: Machine, folder: str) -> None:
    partial_copy = machine.path(f"{STATE}.partial")
    shutil.copytree(machine.path(folder), partial_copy, symlinks=True, dirs_exist_ok=True)
    partial_copy.rename(machine.path(STATE))


def _test_and_save_connection(machine: Machine, url: str, ca_file: str | None) -> None:
    """Ask for a token, send a test line with it, and then save the URL, the token and the CA for the service.

    Nothing is saved if the test fails, so that the next run asks again after a wrong token.
    """
    token = os.environ.get("FACADE_TOKEN") or ask_secret("A token with the scope write (empty if none is needed)")
    send_test_line(url, token, ca_file)
    if ca_file:
        machine.create(CERTIFICATES, Path(ca_file).read_text())
    machine.write(ENVIRONMENT, environment_text(url, token, CERTIFICATES if ca_file else ""), 0o600)


def send_test_line(url: str, token: str, ca_file: str | None) -> None:
    """Store one message to prove that the URL, the token and the CA work. Raises SetupError with advice if not."""
    try:
        with Client(url, token, ca_file=ca_file, retry_s=RETRY_S, proxy_loopback=False) as client:
            client.send("a test line of threefold setup", service=TEST_LINE_SERVICE, host=socket.gethostname())
    except Error as error:
        raise SetupError(
            f"{error}\nThe server must accept other machines (docs/operate/https.md). "
            "To make a token, run `threefold tokens add NAME --scope write` there."
        ) from error


def _start_and_watch(machine: Machine) -> None:
    start(machine)
    watch(machine)


def watch(machine: Machine) -> None:
    """Raise SetupError if the collector stops within WATCH_S, or cannot deliver."""
    for _ in range(WATCH_S):
        machine.sleep(1)
        machine.check_running(UNIT)

    # The newest line about the delivery decides: it has either recovered, or is still failing.
    for line in reversed(show_warnings(machine)):
        if line.endswith(STORED_AGAIN):
            return
        if line.endswith(RETRYING) or NO_HEARTBEAT in line:
            raise SetupError(
                f"{UNIT} cannot deliver. If the server is running, the unit lacks your shell's variables, "
                f"such as HTTPS_PROXY: add what it needs to {ENVIRONMENT}, and run this command again"
            )
