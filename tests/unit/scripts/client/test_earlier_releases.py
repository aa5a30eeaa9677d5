"""A program that was written against any release of `threefold` or `scripts.api` finds its names, and may call them."""

import json
import subprocess
import sys
from inspect import Parameter, Signature

import pytest

from scripts.client.program import SERVER_PACKAGES
from scripts.launcher.background_processes import ROOT
from tests.support.installation import install_client
from tests.tools import python_names

RELEASES = {
    "0.9.0": "a5a5206e",
    "0.8.0": "1cf41a83",
    "0.7.0": "5939ea74",
    "0.6.0": "8aca96bf",
    "0.5.0": "658bf219",
    "0.4.0": "02387516",
    "0.3.0": "7f07e3c2",
    "0.2.0": "4a33425",
    "0.1.0": "b5032b9",
    "0.0.2": "50c0d90",
    "0.0.1": "db34e4d",
}
NEEDS_SERVER = ("scripts.api", "scripts.client.api", "threefold.api", "threefold.hatch_build")
# What cannot be restored. Later releases gave these constructors' positions to other arguments, and 0.5.0 replaced the
# way in which the collector follows files. Add nothing here: keep the earlier name instead.
LOST = {
    "0.6.0": "copies.Rank inputs.Inputs",
    "0.5.0": "copies.Rank inputs.Inputs streams.Stream",
    "0.4.0": """
        content.OpenFile.changed_s content.OpenFile.created_ns content.OpenFile.is_prefix_of content.OpenFile.release
        content.OpenFile.repeats_itself copies.Relatives copies.has_same_time copies.is_older copies.may_be_copy
        copies.may_be_written_again copies.replaces journal.Journal listing.Name listing.Name.family
        listing.Name.is_rotated rotation.Tracker.homes rotation.Tracker.save rotation.Tracker.watch streams.Stream
        streams.Stream.advance streams.Stream.end_with streams.Stream.family
    """,
}
# Since 0.2.0, `flush()` waits while records are being sent, and no longer for 10 s.
OTHER_DEFAULTS = {"0.1.0": ["threefold.Handler.flush", "threefold.handler.Handler.flush"]}
POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


@pytest.fixture(scope="module", params=["light", "full"])
def site(request, tmp_path_factory):
    """A folder like site-packages, with what one of the two wheels installs."""
    folder = tmp_path_factory.mktemp(request.param)
    install_client(folder, is_light=request.param == "light")
    for package in SERVER_PACKAGES if request.param == "full" else ():
        (folder / package).symlink_to(ROOT / package)
    return folder


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    """The public names of each release, by module."""
    return {version: names_of(commit, tmp_path_factory.mktemp(commit)) for version, commit in RELEASES.items()}


@pytest.fixture(scope="module")
def present(released, site):
    """What this version has of all those names."""
    wanted = {}
    for module, names in (pair for modules in released.values() for pair in modules.items()):
        wanted.setdefault(module, {}).update(dict.fromkeys(name for name in names if "." not in name))
    return describe(site, wanted)


def names_of(commit, folder):
    sources = subprocess.check_output(["git", "archive", commit, "pyproject.toml", "common", "scripts"], cwd=ROOT)
    subprocess.run(["tar", "-x"], cwd=folder, input=sources, check=True)
    client = folder / "scripts/client"
    modules = ["scripts.client.api"] if (client / "api.py").exists() else []
    if commit != RELEASES["0.0.2"]:  # Only that release had `scripts.client.api` instead.
        modules.append("scripts.api")
    if '"scripts/client" = "threefold"' in (folder / "pyproject.toml").read_text():
        (folder / "threefold").symlink_to(client)
        paths = [path.relative_to(client).with_suffix("") for path in sorted(client.rglob("*.py"))]
        modules += [".".join(("threefold", *path.parts)).removesuffix(".__init__") for path in paths]
    return describe(folder, dict.fromkeys(module for module in modules if "._" not in module))


def describe(folder, names):
    command = [sys.executable, "-I", python_names.__file__, folder]
    return json.loads(subprocess.check_output(command, input=json.dumps(names), text=True))


def accepts_calls(earlier, present):
    """Whether each call that suits the earlier parameters suits the present ones, with the same meaning."""
    if present is None:
        return False
    signature = Signature(
        [
            Parameter(name, kind, default=Parameter.empty if default == python_names.REQUIRED else default)
            for name, kind, default in present
        ]
    )
    named = {name: default for name, kind, default in earlier if kind not in VARIADIC}
    positional = [name for name, kind, _ in earlier if kind in POSITIONAL]
    required = [name for name, default in named.items() if default == python_names.REQUIRED]
    unnamed = [name for name, kind, _ in earlier if kind == Parameter.POSITIONAL_ONLY or name == "self"]
    try:
        by_position = signature.bind(*positional, **{name: name for name in named if name not in positional})
        for given in (named, required):
            keywords = {name: name for name in given if name not in unnamed}
            signature.bind(*(name for name in given if name in unnamed), **keywords)
    except TypeError:
        return False

    # A parameter may get another name, but not the place of another one.
    has_same_order = all(value == name for name, value in by_position.arguments.items() if name in named)
    defaults = {name: default for name, _, default in present}
    has_same_defaults = all(defaults.get(name, named[name]) == named[name] for name in named if name not in required)
    variadic = {kind for name, kind, _ in earlier if kind in VARIADIC and not name.startswith("_")}
    return has_same_order and has_same_defaults and variadic <= {kind for _, kind, _ in present}


def differences(earlier, present):
    """Each module and name that is missing, or that no longer takes the same arguments."""
    for module, names in earlier.items():
        if module not in present:
            yield module
            continue
        for name, signature in names.items():
            if name.partition(".")[0] not in present[module]:
                yield f"{module}.{name.partition('.')[0]}"
            elif name not in present[module] or not (
                signature is None or accepts_calls(signature, present[module][name])
            ):
                yield f"{module}.{name}"


@pytest.mark.slow
@pytest.mark.needs("git")
@pytest.mark.parametrize("version", RELEASES)
def test_each_public_name_of_a_release_stays_with_its_signature(released, site, present, version):
    has_server = (site / "scripts").exists()
    earlier = {module: names for module, names in released[version].items() if has_server or module not in NEEDS_SERVER}

    lost = {f"threefold.collector.{name}" for name in LOST.get(version, "").split()}

    assert released[version]
    assert sorted([*lost, *OTHER_DEFAULTS.get(version, ())]) == sorted(set(differences(earlier, present)))


def test_the_collector_and_the_installer_keep_their_place_in_the_package(site, tmp_path):
    """They are loaded only on demand, share the client's classes, and work beside an application's own `scripts`."""
    program = """
import importlib.util, pickle, sys
sys.path += sys.argv[1:]
import scripts, threefold
assert not [name for name in sys.modules if "collector" in name]

from threefold.collector import content, delivery
from threefold.collector.streams import Mark
from threefold.setup.plan import template
import threefold.light, threefold.setup.machine

assert delivery.UnavailableError is threefold.UnavailableError
assert content is importlib.import_module("threefold.collector.content") is threefold.collector.content
assert Mark is pickle.loads(b"cthreefold.collector.streams\\nMark\\n.")
assert Mark(1, 2, 3) == pickle.loads(pickle.dumps(Mark(1, 2, 3)))
assert "[Service]" in template("threefold-collect.service")
assert importlib.util.find_spec("threefold.collector.nothing") is None
"""
    (tmp_path / "scripts.py").touch()
    assert 0 == subprocess.call([sys.executable, "-I", "-c", program, tmp_path, site])
