"""The ways from a program's output to the host. Each record names its way in the field `way`.

The collector is real. Docker, the kubelet and the shippers are imitated: these classes write their files and requests.
"""

import hashlib
import json
import subprocess
import time
from collections import defaultdict
from contextlib import contextmanager, nullcontext

import urllib3

from scripts.launcher.background_processes import ROOT
from tests.stack import examples
from tests.stack.machine import HOST
from tests.support.collecting import collecting, command

FILTERED = "filtered"  # the topic with the manual's drops and masks, and the end of the names of its ways


class Way:
    """Gets each line by `write` while it is `running`. After that block, all lines are stored."""

    def __init__(self, name, folder, url):
        self.name, self.folder, self.url = name, folder / name, url
        self.is_filtered = name.endswith(FILTERED)

    def running(self):
        return nullcontext()

    def end_scene(self):
        """No program runs at this moment."""


class Collected(Way):
    """Files that `threefold collect` follows."""

    @contextmanager
    def running(self):
        self.folder.mkdir(exist_ok=True)
        arguments = ["--url", self.url, "--field", f"way={self.name}", *self.sources()]
        if self.is_filtered:
            arguments += ["--topic", FILTERED, *examples.collector_drops()]
        with collecting(self.folder, *arguments, forked=True) as collector:
            yield
            assert 0 == collector.stop(), collector.log.read_text()
        once = command(self.folder, "--once", *arguments, forked=True)
        ended = subprocess.run(once, cwd=ROOT, capture_output=True, text=True, check=False, timeout=120)
        assert 0 == ended.returncode, ended.stderr


class Files(Collected):
    """A plain file for each service and stream."""

    def sources(self):
        return [f"{self.folder}/var/log/*/*.log"]

    def write(self, line):
        name = "error.log" if line.stream == "stderr" else "output.log"
        _append(self.folder / "var/log" / line.service / name, line.text)


class Docker(Collected):
    """The driver json-file, under Compose. A restarted container continues its file."""

    def sources(self):
        return ["--docker-dir", self.folder]

    def write(self, line):
        container_id = hashlib.sha256(line.service.encode()).hexdigest()
        container = self.folder / "containers" / container_id
        if not container.exists():
            config = {"Image": f"{line.service}:1", "Labels": {"com.docker.compose.service": line.service}}
            _append(container / "config.v2.json", json.dumps({"Name": f"/site-{line.service}-1", "Config": config}))
        entry = {"log": f"{line.text}\n", "stream": line.stream, "time": _timestamp(line)}
        _append(container / f"{container_id}-json.log", json.dumps(entry, separators=(",", ":")))


class Kubelet(Collected):
    """CRI files of Deployments. A restarted container gets a new file."""

    def sources(self):
        return ["--kubernetes", f"{self.folder}/var/log/pods/*/*/*.log*", "--exclude", "/var/log/pods/*/*/*"]

    def write(self, line):
        pod = f"prod_{line.service}-7d9f8b6c54-x2kqp_0b6e2f0c-5d1a-4c3e-9f47-8a2b1c9d7e60"
        path = self.folder / "var/log/pods" / pod / "main" / f"{line.process}.log"
        _append(path, f"{_timestamp(line)} {line.stream} F {line.text}")


class Shipped(Way):
    """A shipper that joins no lines. It sends one request for each scene, so no stack trace spans two."""

    def __init__(self, name, folder, url):
        super().__init__(name, folder, url)
        self._streams = defaultdict(list)

    def write(self, line):
        self._streams[line.service, line.stream].append(line)

    def end_scene(self):
        url = self.url + self.path
        if self.is_filtered:
            url += f"{'&' if '?' in url else '?'}topic={FILTERED}"
        with urllib3.PoolManager(retries=False, timeout=60) as pool:
            response = pool.request("POST", url, json=self.body(self._streams))
        assert response.status in (200, 204), response.data
        self._streams.clear()


class LokiLines(Shipped):
    """Loki push, where each line stays a record."""

    path = "/loki/api/v1/push?time=sender"

    def body(self, streams):
        pushed = []
        for (service, stream), lines in streams.items():
            labels = {"app": service, "host": HOST, "stream": stream, "way": self.name}
            if self.name in LINE_WAYS:
                labels["scene"] = lines[0].scene  # The text of a single line does not tell which crash it is from.
            pushed.append({"stream": labels, "values": [[str(line.time_ns), line.text] for line in lines]})
        return {"streams": pushed}


class Loki(LokiLines):
    """Loki push as the manual recommends it, where the server joins the lines."""

    path = f"{LokiLines.path}&multiline=true"


class Otlp(Shipped):
    """An OpenTelemetry Collector that tails files."""

    path = "/v1/logs"

    def body(self, streams):
        resources = []
        for (service, stream), lines in streams.items():
            attributes = _attributes({"log.file.name": f"{stream}.log", "way": self.name})
            records = [
                {
                    "observedTimeUnixNano": str(line.time_ns),
                    "body": {"stringValue": line.text},
                    "attributes": attributes,
                }
                for line in lines
            ]
            resource = {"attributes": _attributes({"service.name": service, "host.name": HOST})}
            resources.append({"resource": resource, "scopeLogs": [{"logRecords": records}]})
        return {"resourceLogs": resources}


WAYS = {"files": Files, "docker": Docker, "kubelet": Kubelet, "loki": Loki, "otlp": Otlp}
FILTERED_WAYS = {f"{name}-{FILTERED}": kind for name, kind in WAYS.items()}
JOINING_WAYS = WAYS | FILTERED_WAYS
LINE_WAYS = {"loki-lines": LokiLines, f"loki-lines-{FILTERED}": LokiLines}
ALL_WAYS = JOINING_WAYS | LINE_WAYS


def _append(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.write(f"{text}\n")


def _timestamp(line):
    seconds, nanoseconds = divmod(line.time_ns, 10**9)
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(seconds))}.{nanoseconds:09}Z"


def _attributes(values):
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]
