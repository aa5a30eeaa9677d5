"""Runs the `*.test.js` files of this folder with Node.js. They test what the page computes, without a browser."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from facade.api.page import FOLDER

TESTS = Path(__file__).parent
# The zone is two hours ahead of UTC in December, so that a mix-up of local time and UTC fails an example.
ENVIRONMENT = {"TZ": "Europe/Athens", "LC_ALL": "C.UTF-8"}

pytestmark = pytest.mark.needs("node")


@pytest.fixture(scope="module")
def assets(tmp_path_factory):
    """A folder with the page's modules and their tests side by side, as the server has them under `/assets/`."""
    folder = tmp_path_factory.mktemp("assets")
    for file in (*FOLDER.rglob("*.js"), *TESTS.glob("*.js")):
        shutil.copy(file, folder)
    (folder / "package.json").write_text('{"type": "module"}')

    # Node.js has no import maps, so each library of the page's map becomes a link in `node_modules`.
    import_map = re.search('"importmap">(.*?)</script>', (FOLDER / "index.html").read_text())[1]
    exports = {}
    for name, path in json.loads(import_map)["imports"].items():
        package, slash, module = name.partition("/")
        link = folder / "node_modules" / package / Path(path).name
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(folder / link.name)
        exports.setdefault(link.parent, {})[f".{slash}{module}"] = f"./{link.name}"
    for package_folder, modules in exports.items():
        (package_folder / "package.json").write_text(json.dumps({"exports": modules}))
    return folder


@pytest.mark.parametrize("name", sorted(file.name for file in TESTS.glob("*.test.js")))
def test_the_examples_hold(assets, name):
    command = ["node", "--import", "./browser.js", name]
    # Nothing else is inherited: NODE_EXTRA_CA_CERTS alone adds about 50 ms of CPU time to each file.
    environment = {"PATH": os.environ["PATH"], **ENVIRONMENT}
    finished = subprocess.run(
        command, cwd=assets, env=environment, capture_output=True, text=True, timeout=60, check=False
    )

    assert 0 == finished.returncode, finished.stdout + finished.stderr
