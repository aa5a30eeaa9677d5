"""`python -m tests.tools.image FOLDER`: builds docs/examples/Dockerfile without a Docker engine or a registry.

The base is a minimal Debian from debootstrap. FOLDER gets the image's files in `root`, and its settings in
`config.json`. It needs root, podman and debootstrap.
"""

import shutil
import ssl
import subprocess
from pathlib import Path

import click

from scripts.launcher.background_processes import ROOT

BASE, TAG = "localhost/threefold-base", "localhost/threefold-test"
DOCKERFILE = "docs/examples/Dockerfile"
CERTIFICATES = "/etc/ssl/build-machine.crt"  # so that the build trusts the same package index as this machine
BASE_ENVIRONMENT = ("PATH=/usr/sbin:/usr/bin", f"PIP_CERT={CERTIFICATES}", f"REQUESTS_CA_BUNDLE={CERTIFICATES}")


def run(*command):
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def make_base(folder):
    packages = "--include=ca-certificates,python3-venv,python-is-python3"
    shutil.rmtree(folder, ignore_errors=True)
    run("debootstrap", "--variant=minbase", packages, "bookworm", folder)
    shutil.copy(ssl.get_default_verify_paths().cafile, f"{folder}{CERTIFICATES}")
    run("tar", "--create", "--file", archive := folder.with_suffix(".tar"), "--directory", folder, ".")
    run("podman", "import", *(f"--change=ENV {variable}" for variable in BASE_ENVIRONMENT), archive, BASE)
    shutil.rmtree(folder)
    archive.unlink()


def unpack(folder):
    shutil.rmtree(root := folder / "root", ignore_errors=True)
    try:
        run("cp", "--archive", run("podman", "image", "mount", TAG), root)
    finally:
        run("podman", "image", "unmount", TAG)
    root.chmod(0o755)
    (folder / "config.json").write_text(run("podman", "image", "inspect", "--format={{json .Config}}", TAG))


@click.command()
@click.argument("folder", type=click.Path(file_okay=False, resolve_path=True, path_type=Path))
@click.option("--java", default="no", show_default=True, help="The build argument JAVA.")
def main(folder, java):
    """Build the image, and unpack it into FOLDER."""
    folder.mkdir(parents=True, exist_ok=True)
    if not run("podman", "images", "--quiet", BASE):
        make_base(folder / "base")
    options = ["--isolation=chroot", "--format=docker", f"--build-arg=BASE={BASE}", f"--build-arg=JAVA={java}"]
    files = [f"--file={DOCKERFILE}", f"--ignorefile={DOCKERFILE}.dockerignore"]
    subprocess.run(["podman", "build", *options, *files, f"--tag={TAG}", "."], cwd=ROOT, check=True)
    unpack(folder)


if __name__ == "__main__":
    main()
