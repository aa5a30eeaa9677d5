"""Tests of README.md and docs/: their form, their links, and that they say what the code does."""

import re
import tomllib
from functools import cache
from typing import get_args, get_type_hints

import click

from common import VERSION
from common.config import Facade, Limits
from common.formats import unwrap_inner_message
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.query.records import service_and_host
from common.telemetry.request_context import REQUEST_ID_CHARACTERS
from facade import problem_details
from facade.__main__ import main as facade_main
from facade.json_nesting import MAX_NESTING
from facade.openapi import OPERATIONS
from facade.server.connection import IDLE_S
from facade.status.schema import StatusEvent
from nodes.__main__ import main as nodes_main
from registry.__main__ import main as registry_main
from scripts.command_line import program
from scripts.command_line.admin import cluster
from scripts.launcher.background_processes import ROOT
from tests.support.manual import section
from tests.support.versions import RELEASES
from tests.tools import reference

README = ROOT / "README.md"
COLUMNS = 120
PACKAGES = ("common", "facade", "nodes", "registry", "scripts")
DOCUMENTS = sorted(
    {
        README,
        ROOT / "CHANGELOG.md",
        *(ROOT / "docs").rglob("*.md"),
        *(page for folder in (*PACKAGES, "tests") for page in (ROOT / folder).rglob("DESIGN.md")),
    }
)

HTTP = (ROOT / "docs/reference/http.md").read_text()
STATUS = (ROOT / "docs/reference/status.md").read_text()
OF_SERVER = {405, 408, 414, 431, 500}  # statuses of Falcon, of the parser and of defects, which no error of ours has

SOURCE = "\n".join(path.read_text() for package in PACKAGES for path in (ROOT / package).rglob("*.py"))


def code(text):
    """The lines of code blocks without prompts, and the code within lines."""
    blocks = re.findall(r"^ *```\w*\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL)
    for block in blocks:
        yield from (line.strip().removeprefix("$ ") for line in block.splitlines())
    rest = re.sub(r"^ *```\w*\n.*?^ *```$", "", text, flags=re.MULTILINE | re.DOTALL)
    yield from (" ".join(span.split()) for span in re.findall(r"`([^`]+)`", rest))


@cache
def anchors(path):
    """The names of the headings of a document, as GitHub makes them."""
    headings = re.findall(r"^#+ (.*)$", path.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def with_subcommands(command):
    if isinstance(command, program.LazyCommand):
        command = command.load()
    yield command
    for subcommand in getattr(command, "commands", {}).values():
        yield from with_subcommands(subcommand)


def test_no_line_is_long():
    """Lines have at most 120 characters, unless a command prints longer ones."""
    for path in DOCUMENTS:
        assert [] == [line for line in path.read_text().splitlines() if len(line) > COLUMNS and line[0] != "{"], path


def test_each_target_of_make_exists():
    """Every `make TARGET` is a target of the Makefile."""
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    for path in DOCUMENTS:
        named = {found[1] for line in code(path.read_text()) if (found := re.match(r"make ([a-z|-]+)", line))}
        assert set() == {target for names in named for target in names.split("|")} - targets, path


def test_each_module_and_script_exists():
    """Every `python -m MODULE` can be run, and every shell script that is named is there."""
    for path in DOCUMENTS:
        text = path.read_text()
        modules = {name.rstrip(".").replace(".", "/") for name in re.findall(r"python\s+-m\s+([\w.]+)", text)}
        missing = [
            name for name in modules if not any((ROOT / f"{name}{end}").is_file() for end in (".py", "/__main__.py"))
        ]
        scripts = set(re.findall(r"\bscripts/\w+\.sh\b", text))

        assert [] == missing, path
        assert [] == [script for script in scripts if not (ROOT / script).is_file()], path


def test_nothing_is_installed_under_our_name_from_an_index():
    """No package index has this project: whoever has the name there is a stranger."""
    installation = re.compile(r"pip[3x]? install (?:-\S+ )*['\"]?threefold\b(?!(?:\[\w+\])? @ )")
    for path in DOCUMENTS:
        assert [] == installation.findall(path.read_text()), path


def test_links_lead_somewhere():
    """Every relative link names a file that is there, and a heading in it."""
    wrong = []
    for path in DOCUMENTS:
        for target, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", path.read_text()):
            file = path.parent / target if target else path
            if not file.exists() or (anchor and anchor not in anchors(file)):
                wrong.append(f"{path.relative_to(ROOT)}: {target}#{anchor}")

    assert [] == wrong


def test_the_index_links_to_every_page():
    index = (ROOT / "docs/README.md").read_text()
    pages = [str(page.relative_to(ROOT / "docs")) for page in (ROOT / "docs").rglob("*.md")]

    assert ["README.md"] == [page for page in pages if f"({page})" not in index]


def test_only_the_changelog_and_the_upgrade_name_old_releases():
    """The measurements are exempt, because they record which version was measured."""
    named = re.compile(rf"(?<![\d.])(?:{'|'.join(map(re.escape, RELEASES))})(?!\.?\d)")

    naming = {page.name for page in DOCUMENTS if named.search(page.read_text())}
    assert {"CHANGELOG.md", "upgrade.md"} == naming - {"measurements.md"}


def test_the_upgrade_table_has_every_release():
    first_cells = re.findall(r"^\| (\d[\d., ]+) \|", (ROOT / "docs/operate/upgrade.md").read_text(), re.MULTILINE)

    assert sorted(RELEASES) == sorted(release for cell in first_cells for release in cell.split(", "))


def test_the_changelog_starts_with_this_version():
    """The server and the client distribution have the same version."""
    projects = [tomllib.loads((folder / "pyproject.toml").read_text()) for folder in (ROOT, ROOT / "scripts/client")]

    assert VERSION == re.findall(r"^## (\d\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[0]
    assert {VERSION} == {project["project"]["version"] for project in projects}


def test_the_configuration_is_that_of_the_code():
    """docs/reference/config-keys.md is what `make docs` writes."""
    assert reference.configuration() == reference.CONFIGURATION.read_text()


def test_the_stages_and_functions_are_those_of_the_code():
    """docs/reference/language.md is what `make docs` writes."""
    assert reference.language() == reference.LANGUAGE.read_text()


def test_the_built_in_formats_are_those_of_the_code():
    """docs/reference/built-in-formats.md is what `make docs` writes."""
    assert reference.formats() == reference.FORMATS.read_text()


def test_the_example_units_are_copies_of_those_in_the_wheel():
    """The units in docs/examples are what `make docs` writes."""
    for example, source in reference.EXAMPLE_UNITS.items():
        assert not example.is_symlink()
        assert source.read_text() == example.read_text()


def test_the_field_names_are_those_of_the_code():
    """docs/reference/parsing.md lists the names of the text, time, service and host, each in the order of the code."""
    paragraphs = (ROOT / "docs/reference/parsing.md").read_text().split("\n\n")
    lists = [re.findall(r"`([^`]+)`", text) for text in paragraphs if re.fullmatch(r"(`[^`]+`,\s)+`[^`]+`", text)]
    service, host = (service_and_host.FIELDS[service_and_host.SUBJECTS[name]] for name in ("@service", "@host"))

    assert [
        list(names) for names in (unwrap_inner_message.TEXT_NAMES, unwrap_inner_message.TIME_NAMES, service, host)
    ] == lists


def test_every_resource_is_documented():
    """The table of paths in docs/reference/http.md covers the API. The OpenAPI description has the details."""
    documented = tuple(re.findall(r"`(/[^`]+)`", section(HTTP, "## Paths")))

    assert ["/openapi.json"] == [path for path in OPERATIONS if not path.startswith(documented)]
    assert [] == [prefix for prefix in documented if not any(path.startswith(prefix) for path in OPERATIONS)]


def test_every_kind_of_event_is_documented():
    """The table in docs/reference/status.md has the kinds of events that /v1/cluster may show, and no others."""
    (table,) = re.findall(r"\| kind of event \|.*\n((?:\|.*\n)+)", STATUS)
    kinds = get_args(get_args(get_type_hints(StatusEvent, include_extras=True)["kind"])[0])

    assert {*kinds} == {*re.findall(r"`([a-z-]+)`", "\n".join(row.split("|")[1] for row in table.splitlines()))}


def test_every_status_is_documented():
    """The table of errors has each status that an error of ours has, and those of the server itself."""
    cells = re.findall(r"^\| ([\d, ]+) \|", section(HTTP, "## Errors"), re.MULTILINE)
    documented = {int(status) for cell in cells for status in cell.split(",")}

    assert {*problem_details.STATUS.values(), *OF_SERVER} == documented


def test_the_limits_are_those_of_the_code():
    """The table of limits in docs/reference/http.md has the defaults."""
    limits, facade = Limits(), Facade()
    expected = [
        f"{limits.message_bytes:,} bytes",
        f"{limits.batch_bytes >> 20} MiB",
        f"{limits.batch_messages:,}",
        f"{MAX_NESTING} deep",
        f"{PAGE_MESSAGES:,}",
        f"{REQUEST_ID_CHARACTERS} characters",
        f"{facade.deadline_s:g} s",
        f"{IDLE_S:g} s",
        f"{facade.streams}",
    ]

    assert ["default", "---", *expected] == re.findall(
        r"^\|[^|]*\| ([^|]*) \|[^|]*\|$", section(HTTP, "## Limits"), re.MULTILINE
    )


def test_every_command_is_documented():
    """The manual names each command, and `--help` explains each option."""
    manual = "".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
    commands = [
        command for main in (program.main, facade_main, nodes_main, registry_main) for command in with_subcommands(main)
    ]
    options = [param for command in commands for param in command.params if isinstance(param, click.Option)]

    assert ["help"] == [name for name in program.main.commands if f"threefold {name}" not in manual]
    assert [] == [name for name in cluster.main.commands if f"threefold cluster {name}" not in manual]
    assert [] == [command.name for command in commands if not command.help]
    assert [] == [option.opts for option in options if not option.help and not option.hidden]


def test_the_documented_metrics_exist():
    """Each metric in docs/reference/status.md is served by a process."""
    names = set(re.findall(r"`(threefold_\w+)`", STATUS))

    assert len(names) > 5
    assert set() == {name for name in names if f'"{name.removesuffix("_total")}"' not in SOURCE}
