"""With source maps, each bug of a minified program has its file, line and function, and one row across two builds.

The programs in `programs/planted` are built with Vite, webpack and esbuild, whose plugins upload the maps.
"""

import contextlib
import functools
import http.server
import json
import os
import re
import shutil
import subprocess
import threading
from pathlib import Path
from urllib.parse import urlencode, urlsplit

import pytest
import urllib3

from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from tests.support import commands
from tests.support.host import running_host
from tests.support.page import chromium
from tests.support.sentry import event
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("node", "chromium-headless-shell", "sentry/classes")

PLANTED = Path(__file__).parent / "programs" / "planted"
MODULES = ROOT / "build" / "sentry" / "node_modules"
SOURCES = {"storefront": "storefront.jsx", "kiosk": "Kiosk.vue", "worker": "worker.ts"}  # Each also has cart.js.
BUGS = 10
KIOSK_LIBRARIES = """<script src="/node_modules/vue/dist/vue.runtime.global.prod.js"></script>
<script src="/dist/sdk/vue.js"></script>"""
NO_TELEMETRY = {"SENTRY_CLI_NO_TELEMETRY": "1", "DO_NOT_TRACK": "1"}
# The second build gets this code, which moves all lines, changes the minified names, and keeps `vatOf` from inlining.
ADDITION = """const [zzzz, yyyy] = [globalThis.qqqqqqqqqqqq, globalThis.jjjjjjjjjjjj];
globalThis.kkkkkkkk = (wwww) => [zzzz, yyyy, zzzz(wwww), yyyy(wwww), vatOf(wwww), vatOf(zzzz), vatOf];
"""


def node(*arguments, folder, **variables):
    """Run Node.js with no other variables, so that the tools know of no proxy and no other server."""
    environ = {"PATH": os.environ["PATH"], "HOME": str(folder), **NO_TELEMETRY, **variables}
    ended = subprocess.run(
        ["node", *arguments], cwd=folder, env=environ, capture_output=True, text=True, check=False, timeout=300
    )
    assert 0 == ended.returncode, ended.stderr


@contextlib.contextmanager
def serving(folder):
    """Serve the files of a folder, and yield their origin."""
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://localhost:{server.server_port}"
        finally:
            server.shutdown()


def script_of(folder, service):
    return next((folder / "dist" / service).rglob(f"{service}*js"))


def wait_until_loaded(client, folder, service, dsn):
    """Send warnings from a script until its map is loaded. On a busy machine that takes longer than an event waits."""
    debug_id = re.search(r"sentry-dbid-([\da-f-]{36})", script_of(folder, service).read_text())[1]
    images = [{"type": "sourcemap", "code_file": "probe.js", "debug_id": debug_id}]
    stacktrace = {"frames": [{"filename": "probe.js", "lineno": 1, "colno": 1}]}
    url = urlsplit(dsn)

    def is_loaded():
        _, probe = event(level="warning", stacktrace=stacktrace, debug_meta={"images": images})
        store = f"http://{url.hostname}:{url.port}/api{url.path}/store/?sentry_key={url.username}"
        urllib3.request("POST", store, json=probe, timeout=60)
        (stored,) = client.read(f"sentry.event_id={probe['event_id']}")
        return '"slow"' not in stored.fields["sentry.exception"]

    eventually(is_loaded)


def click_all_buttons(browser, folder, origin, service, dsn):
    script = script_of(folder, service).relative_to(folder)
    libraries = KIOSK_LIBRARIES if service == "kiosk" else ""
    html = f'<!doctype html><main></main>{libraries}<script type="module" src="/{script}"></script>'
    (folder / "index.html").write_text(html)
    page = browser.new_page()
    page.goto(f"{origin}/?{urlencode({'dsn': dsn})}")
    page.locator("button").first.wait_for(state="attached")
    for button in page.query_selector_all("button"):
        button.dispatch_event("click")
        page.evaluate("new Promise((resolve) => setTimeout(resolve, 20)).then(flush)")
    page.close()


def planted_in(folder, service):
    """Return the file, the line and the function of each bug."""
    return {
        (name, number, marked[1])
        for name in ("cart.js", SOURCES[service])
        for number, line in enumerate((folder / name).read_text().split("\n"), start=1)
        if (marked := re.search(r"// bug: (\w+)$", line))
    }


def found_in(client, service):
    """Return the file, the line and the function of each event of the second build. One page must show the same."""
    events = eventually(
        lambda: (found := list(client.read(f"@service={service} level>=error")))[2 * BUGS - 1 :] and found
    )
    places = []
    for message in events[BUGS:]:
        frames = json.loads(message.fields["sentry.exception"])[-1]["stacktrace"]["frames"]
        frame = next(frame for frame in reversed(frames) if frame["in_app"] and "lineno" in frame)
        places.append((frame.get("abs_path") or frame["filename"], frame["lineno"], frame["function"]))

    page = client.error(at=events[-1].id)
    frame = next(frame for frame in page["occurrence"]["stack"]["exceptions"][0]["frames"] if frame["in_app"])
    assert places[-1] == (frame["path"], frame["line"], frame["function"])
    assert 2 == page["messages"]
    return {(file, line, function.rpartition(".")[2]) for file, line, function in places}


def test_each_bug_has_its_place_and_one_row_across_two_builds(tmp_path):
    folder = shutil.copytree(PLANTED, tmp_path / "planted")
    (folder / "node_modules").symlink_to(MODULES)
    with (
        running_host(tmp_path, "[topics.browser]\nretention_gb = 1\n") as host,
        Client(commands.url(host)) as client,
        serving(folder) as origin,
        chromium() as browser,
    ):
        dsns = {
            service: commands.run(host, "dsn", "add", service, *([] if service == "worker" else ["--web", origin]))
            for service in SOURCES
        }
        for addition in ("", ADDITION):
            (folder / "cart.js").write_text(addition + (PLANTED / "cart.js").read_text())
            node("build.mjs", commands.url(host), "any", folder=folder)
            for service in SOURCES:
                wait_until_loaded(client, folder, service, dsns[service].stdout.strip())
            for service in ("storefront", "kiosk"):
                click_all_buttons(browser, folder, origin, service, dsns[service].stdout.strip())
            node("dist/worker/worker.cjs", folder=folder, SENTRY_DSN=dsns["worker"].stdout.strip())

        for service in SOURCES:
            assert planted_in(folder, service) == found_in(client, service)
            rows = commands.objects(commands.run(host, "-o", "ndjson", "errors", f"@service={service}").stdout)
            assert [2] * BUGS == [row["messages"] for row in rows]
