"""Tests of the structure: who may import whom."""

import ast
import io
import re
import shutil
import subprocess
import sys
import tokenize
from collections import Counter, defaultdict
from contextlib import closing
from functools import cache
from graphlib import CycleError, TopologicalSorter
from importlib import import_module
from importlib.util import resolve_name

import pytest
import re2

from common import VERSION
from facade import feature_wiring
from nodes.storage.journal import SqliteJournal
from scripts.client import hatch_build
from scripts.launcher.background_processes import ROOT

PACKAGES = ("common", "facade", "nodes", "registry", "scripts")
ADAPTERS = re.findall(r'^    _adapter\("(\w+)"\),$', (ROOT / "facade/feature_wiring.py").read_text(), re.MULTILINE)
# The light client has these folders under another name, so they use relative imports, and nothing else of the project.
LIGHT = tuple(f"scripts/{name}/" for name in hatch_build.FOLDERS)
HOME_OF = {  # the one subpackage that imports each of these libraries
    "zmq": ("common/rpc/",),
    "falcon": (  # the handlers of each feature, too
        *("facade/api/", "facade/plain_text_endpoint.py", "facade/invitations/"),
        *("facade/ingest/api/", "facade/query/", "facade/analysis/", "facade/alerts/", "facade/error_tracking/"),
        *(f"facade/{name}/" for name in ADAPTERS),
    ),
    "hazelcast": ("nodes/hazelcast/",),
    "pyiceberg": ("scripts/iceberg/",),
    "waitress": ("facade/server/",),
}
PROTOCOL_WORDS = re.compile("|".join([*ADAPTERS, "elastic", "logql", "dsn(?!apshot)", "sdk"]), re.IGNORECASE)
# In the facade, only these may have such a word in their code, besides the adapters themselves.
MAY_NAME_PROTOCOLS = (
    *("facade/error_tracking/error_page/", "facade/error_tracking/stored_events/"),  # read stored events
    "facade/query/advisor/rewriting/",  # translates the queries of other languages
)
ALLOWED_PROTOCOL_NAMES = {
    ("facade/memory_limits.py", "logql_bytes"),  # shares of the host's memory, which is divided in one place
    ("facade/memory_limits.py", "logql_queries"),
    ("facade/ingest/parsing/trailing_key_value_pairs.py", "loki_labels"),  # how the engine finds a stored service
}
MAY_IMPORT_LOGQL_ENGINE = (
    *("common/query/loki/", "facade/loki/", "nodes/query/", "common/config/schema.py"),
    *(
        "common/query/labels/loki_labels.py",
        "common/query/conditions/message_matching.py",
        "common/query/conditions/condition_tree.py",
    ),
)

CORE = (  # `registry/__main__.py` is no part of it: it validates the whole configuration, as each process does
    *("registry/service_directory.py", "registry/host_list_gossip.py", "registry/in_sync_replicas.py"),
    *("nodes/handlers/", "nodes/hazelcast/", "nodes/replication/"),
    *("common/client/", "common/cluster/", "common/protocol/", "common/rpc/", "common/runtime/process_setup.py"),
    *("facade/api/", "facade/auth/", "facade/client/", "facade/server/", "facade/status/"),
    "facade/plain_text_endpoint.py",
)
FEATURES = {"alerts", "analysis", "error_tracking", "formats", "ingest", "invitations", "query", *ADAPTERS}

SOURCE_SUFFIXES = (".py", ".js", ".css", ".html", ".toml", ".md", ".sh", ".service", ".timer")
RELEASE = re.compile(r"(?i)(?<![\w.<-])0\.[1-9]\d?\.0(?!\.?\d)|\b(?:release|threefold)s? 0\.\d|[a-z]_0_\d\d?\b")

STORAGE = "nodes/storage/"
READ_INTERFACE = {
    "nodes.storage.read_snapshot",
    "nodes.storage.arrow_batch_exports",
    "nodes.storage.search_index_exports",
}
STORAGE_INTERFACE = READ_INTERFACE | {
    "nodes.storage.interface",
    "nodes.storage.journal",
    "nodes.storage.value_types",
    "nodes.storage.archive",
    "nodes.storage.recovery",
    "nodes.storage.recovery.backups",
    "nodes.storage.recovery.repair",
}
JOURNAL_MEMBERS = {
    "state": "name opened changes erased folder memory scan_s scan_threads shares_machine",
    "groups": "cluster health maintenance repairs engine",
    "writes": "commit commit_now new_incarnation store_lineage watch_commits watch_removals close",
    "snapshots": "short_read long_read request",
    "look-ups": "read get total newest_bound arrivals last_arrival load known_ids is_above_history find_keys",
    "reads through the map": "page_ids read_with_texts",
    "removals": "find_excess plan_cutoffs plan_forgetting plan_erasure",
    "comparison": "hours count_until hour_after lacking removals",
    "sizes": "size stored_topics usages topic_growth topic_sizes",
}
QUERY_LAYERS = (
    "shortcut_hooks",
    "resources",
    "evaluation",
    "reducers",
    "scan",
    "live_feed",
    "alert_searches",
    "shortcuts",
    "part_indexer",
    "preload",
    "query_engine",
    "handlers",
)
SCRIPTS_LAYERS = (  # from the bottom up
    *("client", "machine", "collector", "shared", "launcher", "serve", "recovery", "iceberg", "mcp_server"),
    *("installer", "light_cli", "command_line"),
)
STORAGE_LAYERS = (  # from the bottom up
    *("value_types", "interface", "db", "segments", "log", "write", "read"),
    *("search_index_exports", "arrow_batch_exports", "read_snapshot"),
    *("migrations", "maintenance", "transaction_runner", "journal", "archive", "recovery"),
)

# The formatter starts each statement on a line of its own. Parsing only these lines is much cheaper than whole files.
IMPORT = re.compile(r"^ *(import [\w.]+.*|from [\w.]+ import (?:\((?s:.*?)^ *\)|.*))", re.MULTILINE)
CLASS = re.compile(r"^ *class (\w+)[:(\[]", re.MULTILINE)
MODULE_DOCSTRING = re.compile(r'\A""".*?"""', re.DOTALL)  # It may have an example with an import.


def is_light(file):
    """Whether a file is part of the light client."""
    return file.startswith(LIGHT) and not file.removeprefix("scripts/").startswith(hatch_build.NEEDS_SERVER)


@cache
def sources():
    """The text of each file of the product."""
    paths = sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    return {path.relative_to(ROOT).as_posix(): path.read_text() for path in paths}


@cache
def statements():
    """(file, statement) for each import of the product, also inside functions and under TYPE_CHECKING."""
    return [
        (file, node)
        for file, text in sources().items()
        for node in ast.parse("\n".join(IMPORT.findall(MODULE_DOCSTRING.sub("", text, count=1)))).body
    ]


@cache
def imports():
    """(file, absolute name of the imported module) for the whole product."""
    pairs = []
    modules = set(map(module_of, sources()))
    for file, node in statements():
        if isinstance(node, ast.Import):
            pairs += [(file, alias.name) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            source = resolve_name("." * node.level + (node.module or ""), module_of(file.rpartition("/")[0]))
            is_within_light_client = is_light(file) and source.startswith("scripts")
            assert is_within_light_client == bool(node.level), f"{file}: only the light client has relative imports"
            for name in (f"{source}.{alias.name}" for alias in node.names):
                pairs.append((file, name if name in modules else source))
    return pairs


def test_each_library_is_imported_in_one_subpackage():
    """ZeroMQ, Hazelcast and waitress are imported in one subpackage each, and Falcon only where routes are served."""
    elsewhere = [
        (file, name) for file, name in imports() if not file.startswith(HOME_OF.get(name.partition(".")[0], ("",)))
    ]

    assert [] == elsewhere


def part(module):
    """The folder or module directly below a package to which a module belongs."""
    return ".".join(module.split(".")[:2])


def find_cycle(edges):
    """The names along a cycle among some (importer, imported) pairs; [] if there is none."""
    graph = TopologicalSorter()
    for importer, imported in edges:
        if importer != imported:
            graph.add(imported, importer)
    try:
        graph.prepare()
    except CycleError as error:
        return error.args[1]
    return []


def module_of(file):
    """The name by which a file is imported."""
    return file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def files_with(pattern):
    """The files of the product in which a regular expression matches."""
    compiled = re2.compile(pattern)  # `re` takes up to half a second for a pattern with alternatives
    return {file for file, text in sources().items() if compiled.search(text)}


def test_imports_run_in_one_direction():
    """No two parts of a package import each other, not even through others: each can be read after those below it."""
    edges = [(part(module_of(file)), part(name)) for file, name in imports() if name.startswith(PACKAGES)]

    assert [] == find_cycle((above, below) for above, below in edges if "." in below)


def test_the_core_imports_no_feature():
    """Not through other modules, not for type annotations, and not inside a function."""
    imported_by = {module_of(file): "" for file in sources() if file.startswith(CORE)}
    imports_of = defaultdict(set)
    for file, name in imports():
        if name.partition(".")[0] in PACKAGES:
            imports_of[module_of(file)].add(name)
    unvisited = list(imported_by)
    while unvisited:
        module = unvisited.pop()
        package = module.rpartition(".")[0]  # Python runs its `__init__` first
        for name in {*imports_of[module], package} - set(imported_by):
            assert FEATURES.isdisjoint(name.split(".")), (
                f"{module}, imported by {imported_by[module]!r}, imports {name}"
            )
            imported_by[name] = module
            unvisited.append(name)

    assert "common.errors" in imported_by


def test_the_path_of_the_two_requests_is_short():
    """A newcomer reads these files first."""
    page = (ROOT / "docs/internals/requests.md").read_text()
    files = set(re.findall(r"\]\(\.\./\.\./(\S+\.py)\)", page))

    assert 0 < len(files) <= 12
    assert sum((ROOT / file).read_text().count("\n") for file in files) <= 2_500


def test_the_page_of_the_two_requests_quotes_real_code():
    """Each excerpt follows the link to its file, where its lines stand in the same order."""
    page = (ROOT / "docs/internals/requests.md").read_text()
    excerpts = re.findall(r"\]\(\.\./\.\./(\S+\.py)\)[^\n\]]*\n\n```python\n(.*?)```", page, re.DOTALL)

    assert 0 < len(excerpts) == page.count("```python")
    for file, excerpt in excerpts:
        remaining_lines = map(str.strip, (ROOT / file).read_text().splitlines())
        for line in excerpt.splitlines():
            assert line.strip() == "..." or line.strip() in remaining_lines, file


def test_features_of_the_facade_build_only_on_queries_ingestion_and_error_tracking():
    """The one exception is the preview of a digest, which shows Changes."""
    features = {f"facade.{name}" for name in FEATURES}
    edges = {(part(module_of(file)), part(name)) for file, name in imports()}
    outer = features - {"facade.query", "facade.ingest", "facade.error_tracking"}

    assert {("facade.alerts", "facade.analysis")} == {
        (importer, imported) for importer, imported in edges if importer in features and imported in outer - {importer}
    }


def test_no_modules_import_each_other():
    """Not even for type annotations, or inside a function."""
    assert [] == find_cycle((module_of(file), name) for file, name in imports())


@pytest.mark.slow
def test_ingestion_does_not_know_http():
    """Outside its `api`, facade.ingest loads neither Falcon nor a server, so any listener can use it."""
    files = [path for path in (ROOT / "facade/ingest").rglob("[!_]*.py") if path.parent.name != "api"]
    modules = ", ".join(module_of(path.relative_to(ROOT).as_posix()) for path in files)
    command = [sys.executable, "-c", f"import sys, {modules}; print(*sys.modules)"]
    loaded = set(subprocess.check_output(command, cwd=ROOT, text=True).split())

    assert "facade.ingest.store_request_body" in loaded
    assert set() == loaded & {"falcon", "waitress", "httptools", "facade.api", "facade.server"}


@pytest.mark.slow
def test_servers_do_not_import_what_they_may_never_use():
    """Each of these libraries would add 15 to 300 ms to every start."""
    modules = "facade.__main__, registry.__main__, nodes.__main__, nodes.run.logging_node, nodes.run.messages_node"
    command = [sys.executable, "-c", f"import sys, {modules}; print(*sys.modules)"]
    loaded = subprocess.run(command, cwd=ROOT, text=True, capture_output=True, check=True).stdout.split()

    assert set() == {"hazelcast", "limits", "opentelemetry.trace", "pyarrow", "rich"}.intersection(loaded)


def importers_of(*modules):
    """The files that import one of these modules or packages."""
    return {file for file, name in imports() if f"{name}.".startswith(tuple(f"{module}." for module in modules))}


def test_only_the_listed_modules_know_the_engine_of_logql():
    """The general record, its parsers and its encoder, storage and replication can be read without Loki's rules."""
    importers = importers_of("common.query.loki")

    assert importers
    assert [] == sorted(file for file in importers if not file.startswith(MAY_IMPORT_LOGQL_ENGINE))


def test_nothing_but_the_wiring_imports_an_adapter():
    """Not even another adapter, and not by a module's name in a string. The wiring has one line for each."""
    assert 0 < len(feature_wiring.ADAPTERS) == len(ADAPTERS)
    for name in ADAPTERS:
        importers = importers_of(f"facade.{name}") | files_with(rf"[\"']facade\.{name}\b")
        assert [] == sorted(file for file in importers if not file.startswith(f"facade/{name}/"))


def protocol_names(file, text):
    """The file's name, and the identifiers and URL paths in its code, if they have the name of a protocol."""
    if not PROTOCOL_WORDS.search(file + text):
        return set()
    tokens = tokenize.generate_tokens(io.StringIO(text).readline)
    names = {token.string for token in tokens if token.type == tokenize.NAME or re.match(r'r?f?"/\w', token.string)}
    return set(filter(PROTOCOL_WORDS.search, {file, *names}))


def test_a_protocol_is_noticed_inside_a_name():
    code = 'LOKI_PREFIX = "/elastic/"  # for Sentry\nkeys = DsnKeys("from an SDK")\n'

    assert {"a/sdk_queue.py", "LOKI_PREFIX", '"/elastic/"', "DsnKeys"} == protocol_names("a/sdk_queue.py", code)


def test_the_core_and_the_general_parts_of_the_facade_name_no_protocol():
    exempt = (*(f"facade/{name}/" for name in ADAPTERS), *MAY_NAME_PROTOCOLS)
    files = [file for file in sources() if file.startswith((*CORE, "facade/")) and not file.startswith(exempt)]
    named = {(file, name) for file in files for name in protocol_names(file, sources()[file])}

    assert ALLOWED_PROTOCOL_NAMES == named


def test_only_the_pipeline_combines_the_steps_of_ingestion():
    """No route can forget a mask, or drop before it masks."""
    calls = r"\.of_upload\(|masker\.masked\w*\(|maker\.(batches|message)\(|\bDivider\("
    readers = r"\b(BatchReader|steps\.(fast_)?reader)\("

    assert {"facade/ingest/pipeline.py"} == files_with(calls)
    assert {"facade/ingest/pipeline.py", "facade/ingest/parsing/batch_parsing.py"} == files_with(readers)


def test_commands_use_ingestion_through_one_module():
    imported = {name for file, name in imports() if file.startswith("scripts/") and name.startswith("facade.ingest")}

    assert {"facade.ingest.local"} == imported


def test_one_module_guesses_encodings():
    """The collector cannot import it, so it asks the same function of the standard library."""
    home = "common/text/bytes_to_text.py"

    assert {home} == files_with(
        r"BOM_UTF(16|32)|\\xff\\xfe|\\xfe\\xff|\"(cp|windows-)1252\"|chardet|charset_normalizer"
    )
    assert {home} == {file for file in files_with("detect_encoding") if not is_light(file)}


def test_parsing_knows_no_request_and_formats_know_only_text():
    """Imports run from `protocols` to `parsing` to `common.formats`."""
    requests = ("facade.ingest.protocols", "facade.ingest.api", "facade.compression_and_charsets")
    records = ("facade", "common.query", "common.config")

    assert "facade/ingest/protocols/autodetect.py" in importers_of("facade.ingest.parsing")
    assert [] == [file for file in importers_of(*requests) if file.startswith("facade/ingest/parsing/")]
    assert [] == [file for file in importers_of(*records) if file.startswith("common/formats/")]


def test_the_examples_of_ingestion_name_none_of_its_modules():
    """So they can judge a rebuild of it. Only the tests in `mechanisms` may import or patch its modules."""
    folder = ROOT / "tests/unit/facade/ingest"
    examples = [path for path in folder.rglob("*.py") if path.parent.name != "mechanisms"]
    shared = ("tables", "bodies", "facades/continuations", "facades/entry_doors", "facades/format_doors")
    helpers = [ROOT / f"tests/support/{name}.py" for name in shared]
    internals = re.compile(r"facade\.ingest(?!\.api\b)|from facade import|\b(converted|pushed_messages)\(")

    assert examples
    assert [] == [path for path in examples + helpers if internals.search(path.read_text())]


def test_every_imported_module_exists():
    """Also one that is imported only inside a function that few tests call."""
    modules = set(map(module_of, sources()))

    assert [] == [(file, name) for file, name in imports() if name.startswith(PACKAGES) and name not in modules]


def test_only_migrations_and_the_version_check_name_a_release():
    """Live code knows only today's product. What a reader of stored data must tell apart has a format number."""
    allowed = re.compile(r"/migrations/|/vendor/|^common/cluster/peer_version_check\.py$")
    paths = (path for package in PACKAGES for path in (ROOT / package).rglob("*") if path.suffix in SOURCE_SUFFIXES)
    files = [file for path in paths if not allowed.search(file := path.relative_to(ROOT).as_posix())]

    naming = [(file, line) for file in files for line in lines_naming_a_release((ROOT / file).read_text())]
    assert len(files) > 1_000
    assert [] == [(file, line) for file, line in naming if not line.lower().startswith(f'version = "{VERSION}"')]


def lines_naming_a_release(text):
    return [line.strip() for line in text.splitlines() if "0" in line and RELEASE.search(line)]


@pytest.mark.parametrize(
    ("line", "is_release"),
    [
        ("# Up to 0.9.0, this was a list.", True),
        ("# as in release 0.10", True),
        ("RULES_OF_0_8 = {}", True),
        ('LOOPBACK = "127.0.0.1"  # not 10.0.1.0/24', False),
        ("SHARE = 0.9", False),
        ("text = 'the process <0.7.0> of Erlang'", False),
    ],
)
def test_a_release_is_told_from_other_numbers(line, is_release):
    assert bool(lines_naming_a_release(line)) == is_release


def test_storage_has_layers():
    """Each module of nodes.storage imports only from its own layer and those below."""

    def layer(module):
        return STORAGE_LAYERS.index(module.split(".")[2])

    edges = [(module_of(file), name) for file, name in imports()]
    within = [edge for edge in edges if all(module.startswith("nodes.storage.") for module in edge)]

    assert within
    assert [] == [(importer, imported) for importer, imported in within if layer(imported) > layer(importer)]


def test_the_query_engine_has_layers_and_only_its_entry_knows_the_shortcuts():
    def layer(module):
        return QUERY_LAYERS.index(module.split(".")[2])

    edges = [(module_of(file), name) for file, name in imports()]
    within = [edge for edge in edges if all(module.startswith("nodes.query.") for module in edge)]
    reading_indexes = files_with(r"\b(index|part)\.(entry|cube|values|lacks|may_\w+)\b|batch\.normalised_texts\(")

    assert [] == [(importer, imported) for importer, imported in within if layer(imported) > layer(importer)]
    assert {"shortcuts"} == {file.split("/")[2] for file in reading_indexes if file.startswith("nodes/query/")}


def test_others_import_only_the_interface_of_storage():
    """At most ten modules of storage are public; the rest can change without a look at any other package."""
    private = [
        (file, name)
        for file, name in imports()
        if name.startswith("nodes.storage") and not file.startswith(STORAGE) and name not in STORAGE_INTERFACE
    ]

    assert len(STORAGE_INTERFACE) <= 10
    assert [] == private


def test_others_import_only_what_the_read_interface_exports():
    """Its modules also have helpers for storage itself, which their `__all__` leaves out."""
    private = [
        (file, alias.name)
        for file, node in statements()
        if isinstance(node, ast.ImportFrom) and node.module in READ_INTERFACE and not file.startswith(STORAGE)
        for alias in node.names
        if alias.name not in import_module(node.module).__all__
    ]

    assert [] == private


def test_only_storage_reaches_sqlite_and_the_engine():
    """Neither a snapshot nor the journal is a way to the connection or the catalog."""
    files = files_with(r"\.sql\b[^\"]|journal\.(engine\b|_)|snapshot\._|\blog_of\b")  # not Podman's file "db.sql"

    assert [] == [file for file in files if not file.startswith(STORAGE)]


def test_the_public_members_of_the_journal_are_those_agreed(tmp_path):
    """What only storage needs belongs to the engine, and what few callers need belongs to one of the groups."""
    with closing(SqliteJournal(tmp_path / "journal.sqlite", "test", "")) as journal:
        public = {name for name in dir(journal) if not name.startswith("_")}

    assert set(" ".join(JOURNAL_MEMBERS.values()).split()) == public


def test_messages_are_read_through_the_log():
    """No layer above `log` queries the tables that say which messages are visible."""
    found = files_with(r"(FROM|INTO|UPDATE|JOIN) +(messages|blocks|segments|segment_\w+|spans|hours)\b")
    found.remove(f"{STORAGE}recovery/repair/salvage.py")  # A damaged file cannot be opened as a log.

    assert {"db", "segments", "log", "migrations"} == {file.removeprefix(STORAGE).partition("/")[0] for file in found}


def test_one_class_owns_visibility_and_sums():
    """LogWriter alone changes rows, hourly sums and the catalog; migrations convert earlier formats."""
    writers = files_with(r"(INTO|UPDATE|DELETE FROM) +(messages|hours)\b|\bcatalog\.(add|drop|set_|mark_)\w*\(")

    assert {f"{STORAGE}log/writer.py"} == {file for file in writers if not file.startswith(f"{STORAGE}migrations/")}


def test_no_class_name_stands_twice():
    """One word is one thing: two classes of the product never share a name."""
    texts = (text for file, text in sources().items() if not is_light(file))
    classes = Counter(name for text in texts for name in CLASS.findall(text))

    assert {} == {name: count for name, count in classes.items() if count > 1}


def test_facade_nodes_and_registry_know_only_common():
    """The parts talk over the wire, not through imports; common knows none of them."""
    for file, name in imports():
        part, imported = file.partition("/")[0], name.partition(".")[0]
        if part != "scripts" and imported in PACKAGES:
            assert imported in (part, "common"), f"{file} imports {name}"


def test_the_python_client_needs_urllib3_alone():
    """Programs that have nothing else of this project use it. msgspec is optional."""
    light_modules = {module_of(file) for file in sources() if is_light(file)}
    outside = {name.partition(".")[0] for file, name in imports() if is_light(file) and name not in light_modules}

    assert {"urllib3", "msgspec", "hatchling"} == outside - sys.stdlib_module_names


def test_scripts_have_layers_and_their_top_only_starts_programs():
    def layer(module):
        return SCRIPTS_LAYERS.index(module.split(".")[1])

    top = {file: text for file, text in sources().items() if re.fullmatch(r"scripts/\w+\.py", file)}
    edges = [(module_of(file), name) for file, name in imports() if file.startswith("scripts/") and file not in top]
    within = [(importer, imported) for importer, imported in edges if imported.startswith("scripts.")]

    assert [] == [(importer, imported) for importer, imported in within if layer(imported) > layer(importer)]
    assert ["scripts/demo.py"] == [file for file, text in top.items() if text.count("\n") > 20]


def test_each_package_has_a_folder_of_tests():
    """So `pytest tests/unit/PACKAGE` tests that package."""
    packages = {file.rpartition("/")[0] for file in sources() if file.count("/") == 2}

    assert [] == sorted(package for package in packages if not any((ROOT / "tests/unit" / package).rglob("test_*.py")))


def imported_test_files(text):
    """The names of the test files that some code imports."""
    parsed = ast.parse("\n".join(found for found in IMPORT.findall(text) if "test_" in found))
    paths = [f"{getattr(node, 'module', None) or ''}.{alias.name}" for node in parsed.body for alias in node.names]
    return [name for path in paths for name in path.split(".") if name.startswith("test_")]


@pytest.mark.parametrize(
    "code",
    [
        "from a.test_b import c",
        "from a import c, test_b as d",
        "import a.test_b",
        "import a, test_b",
        "from .test_b import c",
        "from .. import test_b",
        "from a import (\n    c,  # (see below)\n    test_b,\n)",
        "def f():\n    from a.test_b import (\n        c,\n    )",
    ],
)
def test_the_import_of_a_test_file_is_noticed_in_any_spelling(code):
    assert ["test_b"] == imported_test_files(f"from tests.latest_a import b  # for test_c\n{code}\n")


def test_no_file_imports_a_test_file():
    """What tests share is in tests/support, so each test file can be moved, cut or deleted alone."""
    imported = {path: imported_test_files(path.read_text()) for path in (ROOT / "tests").rglob("*.py")}

    assert {} == {path: names for path, names in imported.items() if names}


def test_what_decides_has_neither_io_nor_clock_nor_chance():
    """The replication core and the in-sync registry are state machines, which the simulator runs as they are."""
    pure = ("nodes/replication/core/", "registry/in_sync_replicas.py")
    outside = {"asyncio", "os", "random", "secrets", "socket", "structlog", "threading", "time", "uuid"}

    assert [] == [(file, name) for file, name in imports() if file.startswith(pure) and name in outside]


def test_the_top_level_is_what_was_agreed():
    """The agreed folders and files exist, and git tracks no others. Without git, any other file counts as untracked."""
    agreed = {
        *PACKAGES,
        "tests",
        "docs",
        "config.toml",
        "README.md",
        "pyproject.toml",
        "Makefile",
        "LICENSE",
        "CHANGELOG.md",
    }

    tracked = set()
    if (ROOT / ".git").exists() and shutil.which("git"):
        command = ["git", "--git-dir", ".git", "ls-files", "-z"]  # works in another user's checkout, too
        paths = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
        tracked = {path.partition("/")[0] for path in paths if path and not path.startswith(".")}

    assert agreed <= {path.name for path in ROOT.iterdir()}
    assert tracked <= agreed
