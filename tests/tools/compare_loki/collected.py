"""The log files of a small machine, and the streams that a shipper of Loki would make of them."""

import json
import random
import subprocess
import sys
from datetime import UTC, datetime

from scripts.launcher.background_processes import ROOT
from tests.tools.compare_loki.streams import START_MS, Line, Stream, iso

HOST = "web-1"
SSH_EVENTS = (
    "Accepted publickey for {user} from {ip} port 5022 ssh2",
    "Failed password for {user} from {ip} port 5022 ssh2",
    "Failed password for invalid user {user} from {ip} port 5022 ssh2",
    "Invalid user {user} from {ip} port 5022",
    "Connection closed by authenticating user {user} {ip} port 5022 [preauth]",
    "pam_unix(sshd:session): session opened for user {user}(uid=1000) by (uid=0)",
    "pam_unix(sshd:session): session opened for user {user} by (uid=0)",
)


def collect_machine(folder, url, **fields):
    """Write the files, store them with the real collector and some further fields, and return Loki's streams."""
    chance = random.Random(0)
    streams = []

    def add(name, program, wrap=lambda line: line.text, **labels):
        path = folder / name
        times = range(START_MS + 1_000, START_MS + 590_000, 6_000)
        lines = [Line(time_ms, program(chance, time_ms), {}) for time_ms in times]
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("".join(f"{wrap(line)}\n" for line in lines))
        if wrap is not _in_docker:
            labels["filename"] = str(path)
        streams.append(Stream({"host": HOST, **fields, **labels}, "plain", lines))

    add("nginx.log", _nginx_json, service_name="nginx")
    add("proxy.log", _access_line, service_name="proxy")
    add("auth.log", _sshd, service_name="sshd")
    add("syslog", _cron, service_name="cron", host="db-1")
    for name, program in {"cart": _json, "worker": _logfmt, "cache": _plain}.items():
        pod = {"namespace": "prod", "pod": f"{name}-0", "container": name, "service_name": name}
        add(f"pods/prod_{name}-0_12/{name}/0.log", program, _in_cri, stream="stderr", **pod)
        box = name.encode().hex().ljust(64, "0")
        container = {"container": f"shop-{name}", "service_name": f"shop-{name}"}
        add(f"docker/containers/{box}/{box}-json.log", program, _in_docker, stream="stderr", **container)
        settings = {"Name": f"/shop-{name}", "Config": {"Image": name}}
        (folder / f"docker/containers/{box}/config.v2.json").write_text(json.dumps(settings))

    command = [sys.executable, "-m", "scripts.cli", "collect", "--once", "--url", url, "--state", folder / "state"]
    for name, value in {"collector.host": HOST, **fields}.items():
        command += ["--field", f"{name}={value}"]
    files = [stream.labels["filename"] for stream in streams if "filename" in stream.labels]
    subprocess.run([*command, "--docker-dir", folder / "docker", *files], cwd=ROOT, check=True, timeout=120)
    return streams


def _in_cri(line):
    return f"{iso(line.time_ms)} stderr F {line.text}"


def _in_docker(line):
    return json.dumps({"log": f"{line.text}\n", "stream": "stderr", "time": iso(line.time_ms)}, separators=(",", ":"))


def _nginx_json(chance, time_ms):
    members = {
        "time_iso8601": iso(time_ms),
        "remote_addr": f"10.0.0.{chance.randrange(5)}",
        "request_method": "GET",
        "request_uri": chance.choice(["/", "/cart", "/pay?id=7", "/site.css"]),
        "status": chance.choice(["200", "200", "404", "502"]),
        "body_bytes_sent": str(chance.randrange(9_000)),
        "request_time": f"{chance.random():.3f}",
        "http_referer": chance.choice(["", "https://search.example/"]),
        "http_user_agent": chance.choice(["curl/8", "Googlebot/2.1"]),
        "geoip_country_code": chance.choice(["", "DE", "JP"]),
    }
    return json.dumps(members)


def _access_line(chance, time_ms):
    time = datetime.fromtimestamp(time_ms / 1_000, UTC).strftime("%d/%b/%Y:%H:%M:%S +0000")
    return f'10.0.0.7 - - [{time}] "GET /cart HTTP/1.1" {chance.choice([200, 404])} 512 "-" "curl/8"'


def _sshd(chance, time_ms):
    event = chance.choice(SSH_EVENTS).format(user=chance.choice(["root", "git"]), ip=f"10.0.1.{chance.randrange(4)}")
    return f"{iso(time_ms)} {HOST} sshd[71]: {event}"


def _cron(chance, time_ms):
    return f"{iso(time_ms)} db-1 cron[9]: {chance.choice(['backup done', 'error in backup'])}"


def _json(chance, _time_ms):
    level, text = chance.choice([("info", "paid"), ("warn", "Warning: slow"), ("error", "declined")])
    members = {"level": level, "msg": text, "order": {"id": 4_700 + chance.randrange(20)}}
    return json.dumps(members | ({"cause": "CardError"} if level == "error" else {}))


def _logfmt(chance, _time_ms):
    return f'level={chance.choice(["info", "error"])} msg="job done" took={chance.randrange(900)}ms'


def _plain(chance, _time_ms):
    return chance.choice(["ready", "Warning: memory is low", "Error while saving"])
