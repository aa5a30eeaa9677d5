"""Chooses the data folder on which a command of `threefold` acts, and says what to do if nothing runs there.

There can be several on one machine. A *host* is a `threefold serve`. It may use any folder, and writes its effective
configuration there as serve.toml (CONFIG). The *installed host* is the one that `threefold setup` has made a service.
`threefold cluster up`, the *launcher*, uses the folder in config.toml. A folder may also be a *copy* of another one,
its *original*.

Throughout this module, `path` is the user's config.toml, and `data` is the value of `--data`. A command without
`--data` stops if a host of the same configuration runs in another folder, or has run there more recently.
"""

import contextlib
import os
import re
import shlex
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path

import click

from common import config
from common.cluster import host_roster
from common.config import data_folder_lookup, expanded
from common.config.data_folder_lookup import CONFIG
from common.data_folder import copy_detection
from common.errors import ConfigError, FatalError
from scripts.shared import installed_host_lookup
from scripts.shared.local_systemd_service import UNIT

# The commands by what they act on. STARTS apply only to the cluster of `cluster up`, not to a host of `serve`.
STARTS = ("cluster up", "cluster start", "cluster kill")
USES_PROCESSES = ("cluster down", "cluster status")
CHANGES_FILES = ("restore", "repair", "cluster wipe")
USES_FILES = ("backup", *CHANGES_FILES, *USES_PROCESSES)
USES_NODES = ("export", "import", "cluster verify", "cluster compact", "cluster remove")
# These default to the host of `setup`. Those that delete or replace its files always need `--data`.
FINDS_INSTALLED = ("cluster status", "cluster verify", "cluster compact", "cluster remove", "cluster confirm-retention")
ELSEWHERE = "If `threefold serve` was started with --data or --config, add that option to this command"
DATA_HELP = "Data folder of `threefold serve`. Default: that of the host that runs on this machine."

data_option = click.option(
    "--data",
    type=click.Path(path_type=Path),
    callback=lambda context, _option, data: data or context.find_root().params.get("data"),
    help=DATA_HELP,
)


def installed_data(path: Path) -> Path | None:
    """Return the data folder of the installed host as the default for `--data`, or None if the user may mean another.

    It is the default only at a terminal, and only if no variable, configuration file or other cluster points elsewhere.
    """
    host = installed_host_lookup.find() if sys.stdout.isatty() else None
    if not host or not host.is_readable:
        return None
    if any(name.upper().startswith("THREEFOLD_") and "__" in name for name in os.environ):  # They override settings.
        return None

    # A configuration file of the user's must be that of the installed host, and no other cluster may be in use.
    is_configured = os.path.lexists(path) or bool(os.environ.get(config.CONFIG_FILE))
    if is_configured and path.resolve() != host.config_file.resolve():
        return None
    running = set(filter(data_folder_lookup.is_running, data_folder_lookup.folders_of(path, os.environ)))
    other_running_hosts = running - {host.data.resolve()}
    if other_running_hosts or _has_launched(_launcher_folder(path)):
        return None
    return host.data


def config_to_inspect(path: Path, data: Path | None) -> Path:
    """Choose the file for `config check` and `show`. At a terminal, it defaults to the installed host's file."""
    # The packaged defaults mean that the user has no configuration file, and so may mean the installed host's.
    host = installed_host_lookup.find()
    if not host or config.readable(path, os.environ) != config.PACKAGED:
        return path
    if data and expanded(data).resolve() != host.data.resolve():
        return path
    if installed_data(path):
        return host.config_file
    click.echo(f"note: for the host of `threefold setup`, run this as root with --config {host.config_file}", err=True)
    return path


def served_config(path: Path, data: Path | str | None) -> Path:
    """The configuration of the `threefold serve` that has the folder `data`, or that runs with `path`; else `path`."""
    if data is None:
        return data_folder_lookup.running_config(path, os.environ)
    if not os.access(file := expanded(data) / CONFIG, os.R_OK):
        raise FatalError(f"cannot read {file}: --data must be the data folder of `threefold serve`, and readable")
    return file


def check_no_other_cluster(file: Path) -> None:
    """Raise FatalError if a configuration is that of a stopped host, and another cluster has its addresses now."""
    is_stopped = file.name == CONFIG and not data_folder_lookup.is_running(file.parent)
    if is_stopped and data_folder_lookup.has_registry(settings := config.load(file, {})):
        raise FatalError(f"{_stopped_advice(file.parent)}. Another cluster runs at its address, {settings.serve.host}")


def select(path: Path, data: Path | None, command: str) -> None:
    """Choose the data folder for a command such as "cluster wipe", and set environment variables that point to it.

    `path` is the user's config.toml, and `data` is `--data`. The folder is either that of a host (`threefold serve`),
    which has its settings in a serve.toml (CONFIG), or that of `threefold cluster up`. The command then loads its
    configuration as usual, and gets that of the chosen folder.

    Raises:
        FatalError: the command would act on the wrong folder, or needs a host that is stopped.
    """
    # Commands that neither delete nor replace files default to the host that `threefold setup` has installed.
    if not data and command in FINDS_INSTALLED:
        data = installed_data(path)
    folder = expanded(data).resolve() if data else None

    # A command that works on files must cope with a copied folder, and with one that has lost its serve.toml.
    if folder and command in USES_FILES:
        _prepare_copy(folder, path, command)
    if folder and command in USES_FILES and _has_lost_config(folder):
        _rebuild_settings(folder, path)
        return

    # A folder without the configuration of `threefold serve` is new, restored, or that of `cluster up`.
    is_unserved = folder and not os.path.lexists(folder / CONFIG)
    if folder and is_unserved and (command in ("restore", "repair") or (command in USES_FILES and _journals(folder))):
        if command in USES_PROCESSES and folder != _launcher_folder(path):
            raise FatalError(
                f"nothing is running in {data}: `threefold {command}` acts on the cluster of {_launcher_folder(path)}"
            )
        _set("storage", "directory", folder)
        return

    # This is the serve.toml of the host in `data`, or of the one that runs with `path`; without any, `path` itself.
    file = served_config(path, data)
    # If no host was found, the command would act on the folder of `cluster up`, which may not be what the user means.
    if file == path and command in (*USES_FILES, *USES_NODES) and not config.load(path, os.environ).serve.host:
        file = _without_running_host(path, command)

    # Make the command load the chosen configuration.
    if data or file != path:
        _unset("storage", "directory")  # It may name another folder.
        os.environ[config.CONFIG_FILE] = str(file)

    # The chosen host is stopped. Refuse a command that needs it running, and otherwise just say so.
    if file.name == CONFIG and command not in CHANGES_FILES and not data_folder_lookup.is_running(file.parent):
        _check_works_while_stopped(file, path, command)
        click.echo(f"note: {_stopped_advice(file.parent)}", err=True)


def select_if_served(data: Path | None) -> None:
    """For a command that needs no host: use the configuration of the host in `data`, if there is one."""
    if data and os.access(file := expanded(data) / CONFIG, os.R_OK) and not _has_lost_config(file.parent):
        os.environ[config.CONFIG_FILE] = str(file)


def host_config(path: Path, data: Path | None) -> Path:
    """Return the serve.toml of the host in `data`, or of the only running host that was started with `path`.

    Returns `path` itself if there is no such host, if there are several, or if `path` was edited since the start.
    """
    if data:
        return served_config(path, data)
    installed = installed_data(path)
    hosts = [installed] if installed else _hosts_started_with(path)
    running = [host for host in hosts if data_folder_lookup.is_running(host)]
    if not running:
        return path
    served_file = running[0] / CONFIG
    is_edited = path.exists() and path.stat().st_mtime > served_file.stat().st_mtime
    if len(running) == 1 and not is_edited:
        return served_file
    click.echo(f"note: this is about the next start. For a running host, add {_data_options(running)}", err=True)
    return path


def token_file(path: Path, data: Path | None, default: Path) -> Path:
    """The token file of the host in `data`, else of the running host, else of the configuration, else `default`.

    Raises:
        FatalError: running hosts use different files, and the configuration has none of its own.
    """
    configured = _token_file(path, os.environ)
    if data:
        return _token_file(served_config(path, data), {}) or configured or default

    # Find the token file with which each host of this configuration last started, and which of those are in use.
    file_by_host = {}
    for host in _hosts_started_with(path):
        if file := _token_file(host / CONFIG, {}):
            file_by_host[host] = file
    in_use = set()
    for host, file in file_by_host.items():
        # As at the next start, only `--secrets` overrides the file that the configuration names.
        if data_folder_lookup.is_running(host) and (not configured or _has_secrets(host)):
            in_use.add(file)
    if len(in_use) > 1 and not configured and not default.exists():
        raise FatalError(f"the hosts on this machine have different token files: add {_data_options(file_by_host)}")

    installed = installed_host_lookup.find()
    if installed and installed.is_readable and (file := _token_file(installed.data / CONFIG, {})):
        file_by_host[installed.data] = file  # only for the warning below

    # Take the file in use if there is just one, and warn about each host that has another.
    chosen = in_use.pop() if len(in_use) == 1 else configured or default
    for host, file in file_by_host.items():
        if file.resolve() != chosen.resolve():
            advice = f"to act on that file, add {_data_options([host])}"
            click.echo(f"warning: this acts on {chosen}, but the host of {host} uses {file}: {advice}", err=True)
    return chosen


def has_tokens_of(host: Path, path: Path) -> bool:
    """False if a configuration names another token file than a host's, so that it means another cluster or start."""
    configured = _token_file(path, os.environ)
    if not configured or (host in _hosts_started_with(path) and _has_secrets(host)):
        return True
    used = _token_file(host / CONFIG, {})
    return bool(used and used.resolve() == configured.resolve())


def check_token_file_is_own(path: Path, data: Path, file: Path) -> None:
    """Raise FatalError if a folder is a copy, and a token file is the one that its original uses."""
    for original in _originals_of(expanded(data).resolve(), path):
        used = data_folder_lookup.table_of_last_start(Path(original.path), "security").get("tokens")
        if used and Path(str(used)).resolve() == file.resolve():
            raise FatalError(
                f"{data} is a copy of {original.path}, which uses {file} too. To change the tokens of both, use "
                f"{_data_options([Path(original.path)])}. If the copy has permanently replaced the original, start it "
                "once with --take-over"
            )


def data_folders(path: Path, data: Path | None) -> list[Path]:
    """The folder `data` if it is given, or else all data folders of a configuration on this machine."""
    return [expanded(data)] if data else [_launcher_folder(path), *data_folder_lookup.folders_of(path, os.environ)]


def why_no_facade(path: Path, data: Path | str | None) -> str:
    """Return advice for a client command whose HTTP server on this machine refuses connections."""
    file = served_config(path, data)
    if file.name == CONFIG:
        if data_folder_lookup.is_running(file.parent):
            return f"the host of {file.parent.resolve()} is starting or stopping: try again, or read its log"
        return _stopped_advice(file.parent)
    folder = _launcher_folder(path)
    if hosts := _likelier_hosts(path, folder):
        return _other_host_advice(hosts, "", data_folder_lookup.default_folder(path, os.environ).resolve())
    return _nothing_runs(path, folder)


def _check_works_while_stopped(file: Path, path: Path, command: str) -> None:
    """Raise FatalError unless a command makes sense for a stopped host, whose serve.toml is `file`.

    A command may still use that host's files (USES_FILES), or reach the other nodes of its cluster (USES_NODES).
    """
    if command in (*STARTS, "cluster down", "export", "import"):
        raise FatalError(_stopped_advice(file.parent))
    if command in USES_NODES:
        check_no_other_cluster(file)

    if command in USES_FILES:
        return
    # A copied folder still has the addresses of its original, whose processes would get the requests.
    originals = _originals_of(file.parent, path)
    if originals:
        original = originals[0].path
        raise FatalError(
            f"{file.parent} is a stopped copy of {original}, so this command would act on the cluster of "
            f"that folder. If you mean that, use {_data_options([Path(original)])}"
        )


def _originals_of(folder: Path, path: Path) -> list[copy_detection.Original]:
    return copy_detection.originals_of(folder, data_folder_lookup.all_known(path, os.environ))


def _prepare_copy(folder: Path, path: Path, command: str) -> None:
    """If a data folder was copied from another (its original), keep a command on it from harming that original.

    A command that changes files is refused if the two folders share any. And because the copy's serve.toml may still
    name the original's archive, the copy's own archive URL is selected if it has one.
    """
    originals = _originals_of(folder, path)
    if command in CHANGES_FILES:
        for original in originals:
            copy_detection.check_no_shared_files(folder, original)

    # Nothing is left to do if it is not a copy, or if the user has chosen the archive by a variable.
    if not originals or config.variable_of("archive", "url") in map(str.upper, os.environ):
        return

    # Each start records the folder's path and archive. If the path is this one, the copy has run here, and the record
    # is its own. Otherwise use the archive in the user's configuration.
    own_record = copy_detection.read(folder) if copy_detection.is_at_home(folder) else None
    if own_record:
        _set("archive", "url", own_record.archive_url)
    elif config.is_set(path, os.environ, "archive", "url"):
        _set("archive", "url", config.load(path, os.environ).archive.url)


def _has_lost_config(folder: Path) -> bool:
    """True if `threefold serve` has run in a folder, whose serve.toml is missing, empty or damaged now."""
    if not os.path.lexists(folder / CONFIG):
        return os.path.lexists(folder / host_roster.FILE)
    if not os.access(folder / CONFIG, os.R_OK):  # That is not damage, and `served_config` reports it.
        return False
    try:
        return not config.load(folder / CONFIG, {}).serve.host
    except ConfigError:
        return True


def _rebuild_settings(folder: Path, path: Path) -> None:
    """Rebuild the essential settings of a host whose serve.toml is missing or damaged, from its other files.

    They are set as environment variables, which override the configuration at `path`.
    """
    click.echo(f"note: {folder / CONFIG} is missing or damaged; the next start writes it again", err=True)
    if path.resolve() == folder / CONFIG:  # The user has named the lost file itself, so use the default one instead.
        path = config.default_path(os.environ)
        os.environ[config.CONFIG_FILE] = str(path)
    _set("storage", "directory", folder)

    _set_node_addresses(folder)
    keys_folder = folder / data_folder_lookup.KEYS
    if os.path.isdir(keys_folder):  # noqa: PTH112
        _set("security", "keys", keys_folder)

    # The record of the folder's last start has the archive and the cluster's name. The user's own settings win.
    last_start = copy_detection.read(folder)
    if not last_start:
        return
    if last_start.archive_url and not config.is_set(path, os.environ, "archive", "url"):
        _set("archive", "url", last_start.archive_url)
    if last_start.cluster_name and not config.is_set(path, os.environ, "hazelcast", "hazelcast-cluster-name"):
        _set("hazelcast", "hazelcast-cluster-name", last_start.cluster_name)


def _set_node_addresses(folder: Path) -> None:
    """Override the settings that say which logging nodes a data folder belongs to.

    The address comes from the folder's list of hosts (the roster). If that is lost too, the journals' names tell it.
    """
    try:
        host = host_roster.read_roster(folder).own
    except FatalError as error:
        if isinstance(error.__cause__, PermissionError):
            raise
        click.echo(f"note: without {folder / host_roster.FILE}, this command knows of no other hosts", err=True)
        nodes = _nodes_named_by_journals(folder)
    else:
        _set("serve", "host", host)
        nodes = [host_roster.ports_of(host).node]
    if nodes:
        _set("service_ips", "logging-service", ",".join(nodes))
        # The configured metrics addresses may be too few for these nodes, which would fail validation.
        _set("metrics", "logging-service", "")
        _set("storage", "engine", "embedded")


def _nodes_named_by_journals(folder: Path) -> list[str]:
    """Return the addresses of the logging nodes whose journals are in a folder, judging by the files' names.

    For example, `journal-5002.sqlite` gives 127.0.0.1:5002.
    """
    ports = set()
    for name in os.listdir(folder):  # noqa: PTH208
        match = re.match(r"journal-(\d+)\.sqlite", name)
        if match:
            ports.add(match[1])
    return [f"127.0.0.1:{port}" for port in sorted(ports)]


def _set(table: str, key: str, value: object) -> None:
    """Override a setting for the running command."""
    _unset(table, key)
    os.environ[config.variable_of(table, key)] = str(value)


def _unset(table: str, key: str) -> None:
    """Remove the variable of a setting, in whichever case it is written."""
    for variable in [name for name in os.environ if name.upper() == config.variable_of(table, key)]:
        del os.environ[variable]


def _without_running_host(path: Path, command: str) -> Path:
    """Return the configuration for a command without `--data`, when no host runs in the default folder.

    That is a host's serve.toml, or `path` itself for the cluster of `threefold cluster up`.

    Raises:
        FatalError: the user probably means a host in another folder, or the command has nothing to act on.
    """
    settings = config.load(path, os.environ)
    folder = _launcher_folder(path)
    hosts = _likelier_hosts(path, folder)
    # A host on loopback has the same default addresses as `cluster up`, so it would answer in its place. Find such
    # hosts by their registry's address. Commands that talk to nodes can use them, but their files are elsewhere.
    host_by_registry = {
        config.load(host / CONFIG, {}).registry.addresses[0]: host
        for host in filter(data_folder_lookup.is_running, hosts)
    }
    answering = [host_by_registry[address] for address in settings.registry.addresses if address in host_by_registry]

    # `cluster remove` never guesses a host from its address, and does not apply to `cluster up`.
    if command != "cluster remove":
        if answering and command in USES_NODES:
            return answering[0] / CONFIG
        # If a registry answers that belongs to no host, it is that of `cluster up` or was started by hand.
        may_mean_launcher = not answering and (command in USES_NODES or _last_used_s(folder))
        if may_mean_launcher and data_folder_lookup.has_registry(settings):
            return path

    # Nothing suitable answers. Refuse if the user probably means another host, or if the command cannot work.
    if hosts == [folder]:  # `threefold serve` was run in the folder of `cluster up`.
        return folder / CONFIG
    if hosts:
        raise FatalError(_other_host_advice(hosts, command, folder))
    is_empty = not _last_used_s(folder)
    if is_empty and command == "backup":
        raise FatalError(f"there is no journal, and {_nothing_runs(path, folder)}")
    if command == "cluster remove":
        raise FatalError(f"found no running `threefold serve`; {_nothing_runs(path, folder)}")
    if command != "restore":
        click.echo(f"note: {_nothing_runs(path, folder)}", err=True)
    return path


def _likelier_hosts(path: Path, folder: Path) -> list[Path]:
    """Return the folders of the hosts that the user more likely means than the launcher's `folder`.

    These are the running hosts. If none runs, they are those used after `folder` or in it, the most recent first.
    """
    hosts = data_folder_lookup.folders_of(path, os.environ)
    later = [host for host in hosts if host == folder or _last_used_s(host) > _last_used_s(folder)]
    return [*filter(data_folder_lookup.is_running, hosts)] or sorted(later, key=_last_used_s, reverse=True)


def _hosts_started_with(path: Path) -> list[Path]:
    return [
        host
        for host in _likelier_hosts(path, _launcher_folder(path))
        if data_folder_lookup.was_started_with(host, path)
    ]


def _data_options(hosts: Iterable[Path]) -> str:
    return " or ".join(f"`--data {shlex.quote(str(host))}`" for host in hosts)


def _has_secrets(folder: Path) -> bool:
    """True if a host was started with `--secrets`, from which it derives keys in its data folder."""
    derives_keys = Path(config.load(folder / CONFIG, {}).security.keys).parent == folder.resolve()
    return derives_keys and not os.path.lexists(folder / data_folder_lookup.OWN_SECRET)


def _other_host_advice(hosts: list[Path], command: str, looked_at: Path) -> str:
    """Return an error text which says that nothing is running in the folder `looked_at`, and suggests another `--data`.

    `hosts` are the data folders that the user may have meant, the likeliest first. `command` is the one that was tried,
    such as "backup".
    """
    if hosts == [looked_at]:
        return _stopped_advice(looked_at)
    likeliest_host = hosts[0]
    is_running = data_folder_lookup.is_running(likeliest_host)
    runs = "is running" if is_running else "last ran"
    folders = " and ".join(map(str, hosts))
    option = f"--data {shlex.quote(str(likeliest_host))}"
    text = (
        f"nothing is running in {looked_at}, but `threefold serve` {runs} in {folders}: add `{option}` to this command"
    )

    needs_running_host = command not in ("backup", *CHANGES_FILES)
    if needs_running_host and not is_running:
        text += f", after you have started the host with {_start_command(likeliest_host)}"
    # If `looked_at` has journals that the command can work on, the user may have meant that stopped cluster after all.
    if command in USES_FILES and _journals(looked_at):
        text += f". For the cluster of `threefold cluster up`, add `--data {shlex.quote(str(looked_at))}`"
    return text


def _has_launched(folder: Path) -> bool:
    """True if `threefold cluster up` has run in a folder."""
    return os.access(folder / "logs" / "facade.log", os.F_OK)


def _nothing_runs(path: Path, folder: Path) -> str:
    """Return a text which says that nothing is running in a folder, and how to start or address a cluster."""
    if _has_launched(folder):
        return f"the cluster of {folder} is not running: `threefold cluster up` starts it. {ELSEWHERE}"
    if host := installed_host_lookup.find():
        return (
            f"nothing is running in {folder}. For the host of `threefold setup`, run this as root with "
            f"{_data_options([host.data])}. Its admin token is in {host.token_file}"
        )
    looked_at = dict.fromkeys(map(str, (data_folder_lookup.default_folder(path, os.environ).resolve(), folder)))
    start = f"threefold serve --data {shlex.quote(str(folder))}" if _journals(folder) else "threefold serve"
    return f"nothing is running in {' or '.join(looked_at)}: `{start}` starts a host. {ELSEWHERE}"


def _stopped_advice(folder: Path) -> str:
    """Return a text which says that the host of a folder is stopped, a copy or removed, and what to do."""
    if not copy_detection.is_at_home(folder) and (originals := copy_detection.originals_of(folder)):
        return f"the host of {folder.resolve()} is stopped; it is a copy of {originals[0].path}"
    with contextlib.suppress(FatalError):
        if host_roster.read_roster(folder).with_any_host().is_removed:
            return f"the host of {folder.resolve()} was removed from its cluster: use one of the other hosts"
    return f"the host of {folder.resolve()} is stopped: start it with {_start_command(folder)}"


def _start_command(folder: Path) -> str:
    """Return the command that starts the host of a folder, in backticks, for use in advice."""
    host = installed_host_lookup.find()
    if host and host.data.resolve() == folder.resolve():
        return f"`systemctl start {UNIT}`"
    settings = config.load(folder / CONFIG, {})
    words = ["threefold", "serve", "--host", settings.serve.host.removesuffix(f":{host_roster.FIRST_PORT}")]
    words += ["--data", str(folder.resolve())]
    if _has_secrets(folder):
        words += ["--secrets", str(Path(settings.security.tokens).parent)]
    return f"`{shlex.join(words)}` and its other options"


def _launcher_folder(path: Path) -> Path:
    """The folder of `threefold cluster up`, and of processes that are started by hand."""
    return (path.parent / config.load(path, os.environ).storage.directory).resolve()


def _token_file(path: Path, environ: Mapping[str, str]) -> Path | None:
    name = config.load(path, environ).security.tokens
    return path.parent / name if name else None


def _journals(folder: Path) -> list[Path]:
    with contextlib.suppress(OSError):
        return [*folder.glob("*.sqlite")]
    return []


def _last_used_s(folder: Path) -> float:
    """When a cluster or host last wrote to a folder, in seconds since 1970; 0 if none has."""
    # A wipe only deletes files, which shows in the folder's own mtime. Count that if a host has left its CONFIG here.
    times = [folder.stat().st_mtime if os.access(folder / CONFIG, os.F_OK) else 0.0]

    # SQLite's -shm and -wal files are ignored, because merely reading a database touches them.
    for pattern in ("*.sqlite*", "logs/*", CONFIG):
        with contextlib.suppress(OSError):  # a file is gone, or the folder is another account's
            times += [file.stat().st_mtime for file in folder.glob(pattern) if not file.name.endswith(("-shm", "-wal"))]
    return max(times)
