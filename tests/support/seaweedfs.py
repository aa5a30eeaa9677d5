"""A real S3 server on loopback. Its clients get an explicit endpoint and dummy keys, so they contact nothing else."""

import contextlib
import json
import subprocess
from typing import NamedTuple

import urllib3

from common.hostport import split
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.waiting import eventually

PROGRAM = "seaweedfs/bin/weed"  # below build/, where .ci/seaweedfs puts it
BUCKET, KEY, SECRET = "logs", "dummy", "dummydummy"


class S3Server(NamedTuple):
    """The process of the server, and the variables with which a client reaches it."""

    process: subprocess.Popen
    environ: dict


@contextlib.contextmanager
def s3_server(folder):
    """SeaweedFS with the empty bucket BUCKET, and its files in a folder."""
    options = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
    ports = {option: split(address)[1] for option, address in zip(options, free_addresses(len(options)), strict=True)}
    identity = {"name": "test", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    command = [
        *(ROOT / "build" / PROGRAM, "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"),
        *("-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=64"),
        *("-volume.max=30", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock"),
        *("-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.iam=false", "-s3.localSocket=s3.sock"),
        *(f"-{option}={port}" for option, port in ports.items()),
    ]
    endpoint, filer = (f"http://127.0.0.1:{ports[option]}" for option in ("s3.port", "filer.port"))
    environ = {"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}

    def is_ready():
        assert process.poll() is None, (folder / "weed.log").read_text()
        with contextlib.suppress(urllib3.exceptions.HTTPError), urllib3.PoolManager(timeout=10, retries=False) as http:
            stored = http.request("PUT", f"{filer}/buckets/{BUCKET}/ready", body=b"ready")
            return stored.status == 201 and http.request("GET", endpoint).status

    with (
        (folder / "weed.log").open("w") as log,
        subprocess.Popen(command, cwd=folder, env={"HOME": str(folder)}, stdout=log, stderr=log) as process,
    ):
        try:
            eventually(is_ready, timeout_s=120)
            yield S3Server(process, environ | {"AWS_REGION": "us-east-1"})
        finally:
            process.kill()
