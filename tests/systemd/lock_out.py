"""One of three hosts is stolen, and `threefold rotate` locks it out while numbered lines flow."""

import json

from tests.systemd.debian import wait_for
from tests.systemd.growing import Story

ADMIN_FILE = "/etc/threefold/admin-token"
SERVER_CA = "/etc/threefold/server-ca.pem"


class Theft(Story):
    """The first host is stolen, because only its collector has a token from the token file."""

    def remove_the_first_host(self):
        self.stolen = self.hosts.pop(0)
        self._stop_writer(self.stolen)
        self._await_lines()
        self._old_ca = self.stolen.run(f"cat {SERVER_CA}")
        self.stolen.port.cut_off()
        self.stolen.run("systemctl stop threefold-collect")

        remove = f"threefold cluster remove {self.stolen.port.address} --force --data /var/lib/threefold"
        assert "threefold rotate" in self.hosts[0].run(remove)
        self.stolen.port.reconnect()
        assert [200] * 4 == self._answers_to_old_tokens(), "a removal revokes nothing"

    def rotate(self):
        """Run both commands. The first attempt of each is killed while it has stopped its host."""
        first, second = self.hosts
        _kill_when_stopped(first, "threefold rotate --yes")
        output = first.run("code=$(threefold rotate --yes); echo $code")
        assert self.sender.name in output, "the collector to invite again"
        join = f"threefold rotate --join --yes <<< {output.splitlines()[-1]}"
        _kill_when_stopped(second, join)
        second.run(join)
        self._check_admin_token()

        self._join(self.sender, second, "collector")
        for machine in (*self.hosts, self.sender):
            assert self._old_ca not in machine.run(f"cat {SERVER_CA}")

    def check_that_the_old_machine_is_refused(self):
        stolen, host = self.stolen, self.hosts[0]
        assert [401] * 4 == self._answers_to_old_tokens()

        # It forgets its removal, and starts again with the old secret. Nobody answers, so it founds its own cluster.
        peers = f"{stolen.port.address},{host.port.address}"
        serve = f"serve --host {stolen.port.address} --peers {peers} --secrets /etc/threefold/secrets --data /srv/data"
        stolen.run("systemctl stop threefold")
        stolen.run(f"systemd-run --setenv=THREEFOLD_CONFIG=/etc/threefold/config.toml /usr/local/bin/threefold {serve}")
        ready = f"curl --silent --fail --cacert {SERVER_CA} https://{stolen.port.address}:5443/readyz"
        wait_for(lambda: stolen.run(f"{ready} > /dev/null && echo ready", code=None), "the old machine to serve")
        assert 2 == len(self._status(host)["logging_nodes"])
        read = f"FACADE_TOKEN=$(cat {ADMIN_FILE}) threefold read numbered --all 2> /dev/null"
        assert not stolen.run(read, code=3)  # Its empty log may be incomplete.

        # It serves with a certificate from the old CA. 60 is curl's exit code for a certificate that is not trusted.
        for machine in (*self.hosts, self.sender):
            machine.run(ready, code=60)
        stolen.remove()

    def rotate_the_admin_token(self):
        first, second = self.hosts
        earlier = self._token
        started = "systemctl show --property=InvocationID threefold"
        invocations = [host.run(started) for host in self.hosts]

        code = second.run("code=$(threefold rotate --admin-token --yes); echo $code").splitlines()[-1]
        first.run(f"threefold rotate --join --yes <<< {code}")

        self._check_admin_token()
        assert [401, 401] == [_answer(host, host, earlier, "/v1/cluster") for host in self.hosts]
        assert invocations == [host.run(started) for host in self.hosts]

    def _check_admin_token(self):
        """The hosts have the same new admin token, their own commands work, and their token files agree."""
        [token] = {host.run(f"cat {ADMIN_FILE}") for host in self.hosts}
        assert token != self._token
        self._token = token
        for host in self.hosts:
            host.run("threefold invite collector --yes")
            wait_for(lambda host=host: "tokens differ" not in str(self._status(host)), "equal token files")

    def _answers_to_old_tokens(self):
        admin = self.stolen.run(f"cat {ADMIN_FILE}")
        collector = self.stolen.run("sed -n s/^FACADE_TOKEN=//p /etc/threefold/collect.env")
        requests = [(admin, "/v1/cluster"), (collector, "/v1/hosts")]
        return [_answer(self.stolen, host, token, path) for host in self.hosts for token, path in requests]

    def _status(self, host):
        return json.loads(host.run(f"curl --silent -H 'Authorization: Bearer {self._token}' 127.0.0.1:5000/v1/cluster"))


def _answer(machine, host, token, path):
    """The HTTP status that `machine` gets from `host`, whichever CA that has."""
    options = f"--silent --insecure --output /dev/null --write-out '%{{http_code}}' -H 'Authorization: Bearer {token}'"
    return int(machine.run(f"curl {options} https://{host.port.address}:5443{path}"))


def _kill_when_stopped(host, command):
    state = "systemctl show --property=ActiveState --value threefold"
    host.run(f"{command} & while [ $({state}) = active ] && kill -0 $!; do sleep 0.05; done; kill -KILL $!")
