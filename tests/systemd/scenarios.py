"""`threefold setup` on a fresh Debian. The tests continue one story, so they run in this order.

The name of this file keeps it out of the other suites.
"""

import json
import re
import shutil
from pathlib import Path

import pytest

from scripts.launcher.background_processes import ROOT
from tests.systemd.debian import Debian, wait_for
from tests.systemd.growing import grow_and_fail

HOOK = "http://127.0.0.1:9000/hook-secret"
SETUP = f"echo {HOOK} | sudo /root/venv/bin/threefold setup --yes --notify webhook --backup /backups"
CHECKSUMS = "find /etc/threefold /etc/systemd/system -type f | sort | xargs sha256sum"
RECEIVER = "systemd-run python3 /srv/receiver.py 127.0.0.1"
# It writes through the shutdown, for as long as systemd lets it.
WRITER = """systemd-run --unit=writer bash -c 'while sleep 0.1; do
    n=$(date +%s%N); logger -t counter line-$n; curl -so /dev/null localhost/line-$n; done'"""


def fresh(name, wheel, folder, beside=None):
    debian = Debian(name)
    debian.remove()
    try:
        debian.boot(beside)
        debian.run(f"python3 -m venv {folder} && {folder}/bin/pip install --quiet /wheels/{wheel}-*.whl")
        yield debian
    finally:
        debian.remove()


@pytest.fixture(scope="module")
def host():
    """Its program is in a home folder, as with pipx."""
    yield from fresh("test-host", "threefold", "/root/venv")


@pytest.fixture
def further(host):
    yield from fresh("test-further", "threefold_client", "/srv/client", host)


def threefold(host, arguments, code=0):
    return host.run(f"FACADE_TOKEN=$(cat /etc/threefold/admin-token) threefold {arguments} 2>/dev/null", code)


def records(host, query):
    return [json.loads(line) for line in threefold(host, f"read '{query}' --all -o ndjson").splitlines()]


def notifications(host, rule):
    received = map(json.loads, host.run("cat /srv/notifications").splitlines())
    return json.dumps([body for body in received if body["rule"] == rule])


def assert_each_line_is_stored_once(host, last):
    host.run(f"logger -t counter line-{last}; curl -s localhost/line-{last}")
    wait_for(lambda: len(records(host, f'"line-{last}"')) >= 2, "the last lines")
    written = {
        "@service=counter": "journalctl --identifier=counter --output=cat",
        "log.file.path=/var/log/nginx/access*": "cat /var/log/nginx/access.log*",
    }
    for query, command in written.items():
        lines = host.run(command).splitlines()
        assert len(lines) > 5
        assert sorted(lines) == sorted(record["msg"] for record in records(host, query))


def test_one_host_grows_to_three_and_every_client_survives_the_loss_of_any_two():
    """It has machines of its own."""
    assert max(grow_and_fail(Debian, "test-growing")) < 4


def test_a_dry_run_changes_nothing(host):
    assert "ExecStart=/opt/threefold/bin/threefold serve" in host.run(f"{SETUP} --dry-run")
    host.run("test ! -e /etc/threefold -a ! -e /opt/threefold")


def test_a_rerun_continues_after_a_failed_step(host):
    shutil.copy(Path(__file__).with_name("receiver.py"), host.root / "srv")
    assert "/etc/threefold/secrets/ops-url" in host.run(f"umask 077; {SETUP}", code=1).splitlines()[-2]
    host.run(RECEIVER)

    output = host.run(SETUP)

    assert "ops: delivered" in output
    assert host.run("cat /etc/threefold/admin-token") in output
    assert "<html" in host.run("curl --fail --silent --header 'Accept: text/html' http://127.0.0.1:5000/")


def test_root_needs_no_token_at_a_terminal(host):
    for command in ("alerts list", "tokens list --cluster", "cluster verify"):
        host.run(f"script --quiet --return --command 'sudo threefold {command}' /dev/null")

    assert "/etc/threefold/admin-token" in host.run("sudo threefold alerts list", code=1)


def test_broken_programs_are_read_well_and_reported(host):
    host.run("""
        echo 'server { listen 81; location / { proxy_pass http://127.0.0.1:82; } }' > /etc/nginx/conf.d/shop.conf
        systemctl restart nginx
        curl --silent 'localhost:81/cart/[1-20]'
        runuser -u postgres -- psql --command 'select * from lost_orders' || true
    """)

    wait_for(lambda: "lost_orders" in notifications(host, "new-errors"), "PostgreSQL's error")
    wait_for(lambda: "Connection refused" in notifications(host, "new-errors"), "nginx's error")
    wait_for(lambda: "nginx" in notifications(host, "failed-requests"), "the rate of failed requests")
    assert 20 == len(records(host, "@service=nginx status=502"))
    assert 1 == len(records(host, "@service=postgresql level=error"))


def test_a_python_service_has_the_name_of_its_unit(host):
    host.run("systemd-run --unit=shop python3 -c 'print(6 * 7)'")

    wait_for(lambda: records(host, "@service=shop 42"), "the service's line")


def test_one_command_lets_a_web_page_send_errors(host):
    output = threefold(host, "dsn add storefront --web https://shop.example")
    key, address, project = re.search(r"http://(\w+)@(\S+)/(\d+)", output).groups()
    url = f"{address}/api/{project}/envelope/?sentry_key={key}"

    host.run(f"""
        printf '%s\\n' '{{}}' '{{"type":"event"}}' '{{"message":"the cart is gone"}}' | curl --fail --silent \\
            --header 'Origin: https://shop.example' --data-binary @- '{url}'
    """)

    assert ["browser"] == [record["topic"] for record in records(host, "@service=storefront cart")]


def test_a_rotation_and_a_reboot_lose_and_double_no_line(host):
    host.run(f"{WRITER}; sleep 2; logrotate --force /etc/logrotate.d/nginx; sleep 2")
    host.shut_down()
    host.boot()
    host.run(f"{RECEIVER}; {WRITER}")
    wait_for(lambda: "one copy" in threefold(host, "status", code=None), "the host")
    host.run("systemctl stop writer; grep --quiet line- /var/log/user.log")  # rsyslog has the same lines

    assert_each_line_is_stored_once(host, "rebooted")
    assert 1 == len(records(host, "@service=postgresql level=error"))
    assert "running" == host.run("systemctl is-system-running")


def test_the_backup_is_scheduled_and_verified(host):
    before = len(records(host, "@service=threefold-backup"))

    host.run("echo linked > /srv/linked; ln -s /srv/linked /etc/threefold/linked")
    host.run("systemctl is-active threefold-backup.timer; systemctl start threefold-backup")

    assert before + 1 == len(records(host, "@service=threefold-backup"))
    host.run("diff --recursive /etc/threefold /backups/threefold-settings")
    host.run("test ! -L /backups/threefold-settings/linked")
    host.run("runuser -u nobody -- cat /backups/threefold-settings/linked", code=1)


def test_a_second_run_keeps_edits(host):
    host.run("sed -i '$a # edited' /etc/threefold/*.toml /etc/systemd/system/threefold*")
    threefold(host, "alerts remove digest")
    host.run("systemctl disable --now threefold-backup.timer")
    before = host.run(f"{CHECKSUMS}; systemctl show --property=MainPID threefold")

    host.run(SETUP.removesuffix(" --backup /backups"))

    assert before == host.run(f"{CHECKSUMS}; systemctl show --property=MainPID threefold")
    assert "digest" not in threefold(host, "alerts list")
    host.run("systemctl is-enabled threefold-backup.timer", code=1)
    host.run("systemctl enable --now threefold-backup.timer")


def test_a_second_run_restarts_the_collector_only_for_changed_sources(host):
    show_process = "systemctl show --property=MainPID threefold-collect"
    before = host.run(show_process)
    host.run("threefold setup --yes")
    assert before == host.run(show_process)

    host.run("echo added-later > /srv/added.log; threefold setup --yes /srv/added.log")
    wait_for(lambda: records(host, '"added-later" -@service=sudo'), "the line of the new source")


def test_a_later_log_is_listed_until_its_command_has_added_it(host):
    def uncollected():
        return json.loads(threefold(host, "sources -o json"))["uncollected"]

    host.run("install -d -m 700 -o nobody /var/log/cache; echo installed-later > /var/log/cache/server.log")
    wait_for(uncollected, "the collector's search")
    [log] = uncollected()  # rsyslog's files are not listed
    assert ("test-host", "/var/log/cache/server.log") == (log["host"], log["file"])

    host.run(log["command"])

    wait_for(lambda: not uncollected(), "the next report")
    wait_for(lambda: records(host, '"installed-later"'), "the line of the added log")
    assert "threefold-discovery" not in host.run("cat /srv/notifications")


def test_no_secret_is_logged_or_open_to_other_users(host):
    tokens = host.run("cat /etc/threefold/admin-token; sed -n s/FACADE_TOKEN=//p /etc/threefold/collect.env").split()
    visible = host.run("journalctl --output=json; runuser -u nobody -- grep -rsh . /etc/threefold /backups || true")

    assert "retention_days" in visible
    assert [] == [secret for secret in (*tokens, HOOK) if secret in visible]


def test_the_light_client_sets_up_a_collector(host, further):
    token = threefold(host, "tokens add further --scope write --cluster")
    setup = "sudo /srv/client/bin/threefold setup --yes --collector http://127.0.0.1:5000"
    further.run("logger from-further")
    further.run("for n in {1..6}; do date '+%T.%N twice'; sleep 0.01; done | tee /var/log/shop.log | systemd-cat")

    assert "tokens add" in further.run(f"echo wrong | {setup}", code=1)
    assert "no file matches" in further.run(f"echo {token} | {setup} '/mistyped/*.log'")

    wait_for(lambda: records(host, '"from-further"'), "the further machine's line")
    assert 1 == len(records(host, '"from-further" @host=test-further'))
    wait_for(lambda: len(records(host, "twice @host=test-further")) == 6, "the lines that a file has too")
    assert "shop.log" not in further.run("cat /etc/threefold/sources.toml")


def test_a_host_that_was_set_up_by_hand_keeps_its_units_and_positions(host):
    host.run("""
        systemctl stop threefold threefold-collect
        cd /etc/threefold && rm config.toml sources.toml admin-token added-rules
    """)
    for unit in (ROOT / "docs/examples").glob("*.service"):
        shutil.copy(unit, host.root / "etc/systemd/system")
    host.run("systemctl daemon-reload; systemctl start threefold threefold-collect")

    host.run(SETUP)

    assert "retention_days = 0\nretention_gb = 0" in host.run("cat /etc/threefold/config.toml")
    assert_each_line_is_stored_once(host, "adopted")


def test_the_backup_restores_a_machine_that_has_lost_everything(host):
    host.run("""
        systemctl disable --now threefold threefold-collect threefold-backup.timer
        rm -r /etc/threefold /etc/systemd/system/threefold* /var/lib/threefold* /var/lib/private/threefold-collect
        systemctl daemon-reload

        install -d -m 700 /etc/threefold && cp -a /backups/threefold-settings/. /etc/threefold
        threefold setup --yes --no-start
        chgrp -R threefold /etc/threefold && chmod -R g-w,o= /etc/threefold
        chmod a+rX /etc/threefold/{,sources.toml}
        install -d -m 700 /var/lib/threefold
        chown -R threefold: /etc/threefold/secrets /var/lib/threefold /backups/threefold
        runuser -u threefold -- threefold restore /backups/threefold --replace --data /var/lib/threefold
        threefold setup --yes --refill
        threefold setup --yes --backup /backups
    """)

    assert 20 == len(records(host, "@service=nginx status=502"))
    host.run("runuser -u nobody -- cat /etc/threefold/linked", code=1)
    host.run("runuser -u threefold -- cat /etc/threefold/linked")
