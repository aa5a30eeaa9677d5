"""Helm and a real API server, which `.ci/kubernetes` installs, and an imitated kubelet that runs the chart's pods."""

import base64
import gzip
import json
import os
import re
import secrets
import subprocess
import uuid
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import yaml

from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.certificates import issue
from tests.support.containers import EXAMPLES, Container, Mount
from tests.support.served import Foreground
from tests.support.waiting import eventually

HELM = "kubernetes/bin/helm"  # for the mark `needs`
PROGRAMS = ROOT / "build" / "kubernetes" / "bin"
CHART = EXAMPLES / "chart"
CONTROLLERS = "deployment,replicaset,statefulset,daemonset,job,cronjob"


def run(program, *arguments, config=os.devnull, text=""):
    """The output of helm or kubectl, which know no other cluster than `config`; raises ValueError with their error."""
    environ = os.environ | {"KUBECONFIG": str(config)}
    command = [PROGRAMS / program, *arguments]
    ended = subprocess.run(command, env=environ, input=text, capture_output=True, text=True, timeout=120, check=False)
    if ended.returncode:
        raise ValueError(ended.stderr)
    return ended.stdout


def rendered(values, release="threefold", namespace="logs", chart=CHART):
    """The objects of the chart by kind and name, as in `Secret/threefold`; the last of each kind also by that alone."""
    text = run("helm", "template", release, chart, "--namespace", namespace, "--values=-", text=json.dumps(values))
    items = [item for item in yaml.safe_load_all(text) if item]
    return {key: item for item in items for key in (item["kind"], f"{item['kind']}/{item['metadata']['name']}")}


def values_in_manual():
    """The files of values in the manual: the typical one, and that with an account, a user and volumes."""
    manual = (ROOT / "docs/operate/kubernetes.md").read_text() + (ROOT / "docs/reference/deployment.md").read_text()
    return [yaml.safe_load(text) for text in re.findall(r"(?s)```yaml\n(.*?)```", manual)]


def secret_in(secret, key):
    return base64.b64decode(secret["data"][key]).decode()


@contextmanager
def control_plane(folder):
    """Run etcd, an API server and the controllers of workloads on loopback; yields the path of a kubeconfig."""
    etcd, peers, server = free_addresses(3)
    pair, token = issue(folder / "tls", kind=["rsa:2048"]), secrets.token_hex(16)
    (folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    cluster = {"server": f"https://{server}", "certificate-authority": str(pair.certificate)}
    kubeconfig = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (config := folder / "kubeconfig").write_text(json.dumps(kubeconfig))

    def is_ready(process):
        assert process.process.poll() is None, process.log.read_text()[-2_000:]
        try:
            return run("kubectl", "get", "--raw=/readyz", config=config)
        except ValueError:
            return False

    with ExitStack() as stack:

        def start(program, options):
            arguments = [f"--{name}={value}" for name, value in options.items()]
            process = Foreground([PROGRAMS / program, *arguments], folder / f"{program}.log")
            stack.callback(process.kill)
            return process

        etcd_options = {
            "data-dir": folder / "etcd",
            "listen-client-urls": f"http://{etcd}",
            "advertise-client-urls": f"http://{etcd}",
            "listen-peer-urls": f"http://{peers}",
            "initial-advertise-peer-urls": f"http://{peers}",
            "initial-cluster": f"default=http://{peers}",
        }
        server_options = {
            "etcd-servers": f"http://{etcd}",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",  # it refuses a loopback address
            "secure-port": server.rpartition(":")[2],
            "tls-cert-file": pair.certificate,
            "tls-private-key-file": pair.key,
            "token-auth-file": folder / "tokens.csv",
            "service-account-issuer": "test",
            "service-account-key-file": pair.key,
            "service-account-signing-key-file": pair.key,
            "service-cluster-ip-range": "10.96.0.0/24",  # only numbers in objects: nothing routes them
            "disable-admission-plugins": "ServiceAccount",
        }
        start("etcd", etcd_options)
        eventually(partial(is_ready, start("kube-apiserver", server_options)), timeout_s=120)
        controller_options = {"kubeconfig": config, "controllers": CONTROLLERS, "leader-elect": False, "secure-port": 0}
        start("kube-controller-manager", controller_options)
        yield config


class PodLog:
    """The log of a container, as the runtime writes it and the kubelet rotates it."""

    def __init__(self, node_root, namespace, pod, container):
        folder = node_root / "var/log/pods" / f"{namespace}_{pod}_{uuid.uuid4()}" / container
        folder.mkdir(parents=True, mode=0o750)
        self.path = folder / "0.log"
        self.path.touch(0o640)
        self._rotated = datetime.now(UTC)

    def write(self, *texts):
        with self.path.open("a") as file:
            file.writelines(f"{datetime.now(UTC):%FT%T.%f}000Z stdout F {text}\n" for text in texts)

    def rotate(self):
        for plain in self.path.parent.glob("0.log.*[0-9]"):
            draft = Path(f"{plain}.tmp")
            draft.write_bytes(gzip.compress(plain.read_bytes()))
            draft.rename(f"{plain}.gz")
            plain.unlink()
        self._rotated += timedelta(seconds=10)
        self.path.rename(f"{self.path}.{self._rotated:%Y%m%d-%H%M%S}")
        self.path.touch(0o640)


class Node:
    """Runs the pods of rendered objects with their own arguments, variables, volumes and users.

    Args:
        root: the folder that stands for `/` of the node. Its `etc/hosts` stands for the cluster's DNS.
        within: the prefix of a command line that selects the network of its pods.
    """

    def __init__(self, name, root, image, within):
        self.name, self.root, self._image, self._within = name, root, image, within
        self.containers = []
        (root / "var/log/pods").mkdir(parents=True)
        (root / "etc").mkdir()

    def start(self, objects, kind, pod_name, *, image=None, mounts=(), **options):
        """Start a pod of the workload of a kind, by default from the node's image. `options` are passed to Popen."""
        pod = objects[kind]["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        security = pod.get("securityContext", {}) | container["securityContext"]
        fields = {"metadata.name": pod_name, "spec.nodeName": self.name}
        environ = {variable["name"]: _value_of(variable, fields, objects) for variable in container["env"]}
        arguments = [
            re.sub(r"\$\$|\$\((\w+)\)", lambda match: environ[match[1]] if match[1] else "$", argument)
            for argument in container["args"]
        ]
        volumes = {volume["name"]: volume for volume in pod["volumes"]}
        mounts = [*mounts, Mount(self.root / "etc/hosts", "/etc/hosts", is_read_only=True)]
        for mount in container["volumeMounts"]:
            folder = self.root / "var/lib/kubelet" / pod_name / mount["name"]
            source = self._volume(folder, volumes.get(mount["name"], {}), objects, security.get("fsGroup", 0))
            mounts.append(Mount(source / mount.get("subPath", ""), mount["mountPath"], mount.get("readOnly", False)))
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        log = self.root / f"{pod_name}.{len(self.containers)}.out"
        options |= {"within": self._within, "mounts": mounts, "environ": environ, "user": user}
        self.containers.append(Container(image or self._image, arguments, log, **options))
        return self.containers[-1]

    def _volume(self, folder, volume, objects, group):
        """The path of a volume. One that the pod does not list is its claim."""
        if "hostPath" in volume:
            path = self.root / volume["hostPath"]["path"].lstrip("/")
            if volume["hostPath"].get("type") == "DirectoryOrCreate":
                path.mkdir(parents=True, exist_ok=True)
            return path
        files, mode = {}, 0o644
        if "configMap" in volume:
            files = objects[f"ConfigMap/{volume['configMap']['name']}"]["data"]
        if secret := volume.get("secret"):
            source = objects[f"Secret/{secret['secretName']}"]
            items = secret.get("items") or [{"key": key, "path": key} for key in source["data"]]
            files = {item["path"]: secret_in(source, item["key"]) for item in items}
            mode = secret.get("defaultMode", mode)
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, 0, group)
        folder.chmod(0o2755 if files else 0o2775)
        for name, text in files.items():
            (folder / name).write_text(text)
            (folder / name).chmod(mode)
        return folder


def _value_of(variable, fields, objects):
    match variable:
        case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
            return fields[path]
        case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
            return secret_in(objects[f"Secret/{name}"], key)
    return variable["value"]
