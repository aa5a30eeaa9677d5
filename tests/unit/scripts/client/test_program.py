"""The console script of both wheels, in an imitated site-packages. tests/cluster/interface has the real wheels."""

import os
import subprocess
import sys
import tomllib

import pytest

from scripts.launcher.background_processes import ROOT
from tests.support.installation import install_client

FULL, LIGHT = (tomllib.loads((folder / "pyproject.toml").read_text()) for folder in (ROOT, ROOT / "scripts/client"))


@pytest.mark.sampled
@pytest.mark.parametrize("installation", ["full", "light", pytest.param("editable", marks=pytest.mark.slow)])
def test_the_program_runs_what_is_installed_and_not_the_packages_of_an_application(tmp_path, installation):
    site, application = tmp_path / "site", tmp_path / "application"
    site.mkdir()
    install_client(site, is_light=installation == "light")
    for package in FULL["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]:
        (application / package).mkdir(parents=True)
        (application / package / "__init__.py").write_text("raise SystemExit('the application was imported')")
        if installation == "full":
            (site / package).symlink_to(ROOT / package)
    if installation == "editable":
        (site / "threefold-1.0.dist-info").mkdir()
        (site / "threefold.pth").write_text(str(ROOT))
    (entry,) = {project["project"]["scripts"]["threefold"] for project in (FULL, LIGHT)}
    script = f"import pkgutil, site; site.addsitedir({str(site)!r}); pkgutil.resolve_name({entry!r})()"

    command = [sys.executable, "-P", "-c", script, "serve", "--help"]
    output = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(application)}, text=True, timeout=60)

    assert ("light client" if installation == "light" else "--peers") in output
