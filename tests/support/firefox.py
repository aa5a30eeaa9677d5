"""The page in Debian's Firefox. Playwright needs a patched build, so this speaks WebDriver BiDi by itself."""

import contextlib
import itertools
import json
import os
import signal
import socket
import subprocess

from wsproto import ConnectionType, WSConnection, events

from tests.support.waiting import eventually

FIREFOX = "firefox-esr"
TIMEOUT_S = 60
ENTER = "\ue007"  # WebDriver's code of that key
# These turn off all traffic of Firefox itself. Without DNS, anything that a later version adds finds no server either.
OFFLINE = {
    "app.normandy.enabled": False,
    "app.update.disabledForTesting": True,
    "browser.region.network.url": "",
    "browser.safebrowsing.downloads.enabled": False,
    "browser.safebrowsing.malware.enabled": False,
    "browser.safebrowsing.phishing.enabled": False,
    "datareporting.healthreport.uploadEnabled": False,
    "datareporting.policy.dataSubmissionEnabled": False,
    "datareporting.usage.uploadEnabled": False,
    "dom.push.connection.enabled": False,
    "extensions.systemAddon.update.enabled": False,
    "extensions.update.enabled": False,
    "media.gmp-manager.updateEnabled": False,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "network.dns.disabled": True,
    "network.proxy.type": 0,  # none, whatever the environment says
    "network.trr.mode": 5,  # no DNS over HTTPS
    "services.settings.server": "data:,#remote-settings-dummy/v1",  # Firefox's own value for none
    "toolkit.telemetry.server": "",
}
# These save CPU time: no spare processes, no pages or services of Firefox itself, and fewer frames to paint.
FRUGAL = {
    "browser.newtab.preload": False,
    "browser.newtabpage.enabled": False,
    "browser.download.alwaysOpenPanel": False,
    "browser.translations.enable": False,
    "browser.tabs.remote.separatePrivilegedContentProcess": False,
    "dom.ipc.processPrelaunch.enabled": False,
    "extensions.webextensions.remote": False,
    "layout.frame_rate": 10,
    "network.process.enabled": False,
    "places.history.enabled": False,
    "ui.caretBlinkTime": 0,
    "ui.prefersReducedMotion": 1,
}


@contextlib.contextmanager
def firefox(folder, zone):
    """A tab of a Firefox without a window, in a time zone. Its profile and its `downloads` are kept in `folder`."""
    profile = folder / "profile"
    profile.mkdir()
    downloads = {"browser.download.folderList": 2, "browser.download.dir": str(folder / "downloads")}
    preferences = OFFLINE | FRUGAL | downloads
    (profile / "user.js").write_text(
        "".join(f'user_pref("{name}", {json.dumps(value)});\n' for name, value in preferences.items())
    )
    command = [FIREFOX, "--headless", "--no-remote", "--profile", profile, "--remote-debugging-port=0", "about:blank"]
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "TZ": zone,
        "MOZ_CRASHREPORTER_DISABLE": "1",
        "MOZ_REMOTE_SETTINGS_DEVTOOLS": "1",  # Otherwise a released Firefox ignores services.settings.server.
    }

    def announced_port():
        with contextlib.suppress(FileNotFoundError, json.JSONDecodeError):
            return json.loads((profile / "WebDriverBiDiServer.json").read_text())["ws_port"]

    with subprocess.Popen(command, env=environment, start_new_session=True) as process:
        try:
            with socket.create_connection(("127.0.0.1", eventually(announced_port)), TIMEOUT_S) as connection:
                yield Tab(connection)
        finally:
            os.killpg(process.pid, signal.SIGKILL)


class Tab:
    """A tab that is used with the mouse and the keyboard. `errors` lists its failed scripts and logged errors."""

    def __init__(self, connection):
        self.errors = []
        self._socket = connection
        self._protocol = WSConnection(ConnectionType.CLIENT)
        self._ids = itertools.count()
        self._send(events.Request(f"127.0.0.1:{connection.getpeername()[1]}", "/session"))
        assert isinstance(self._next_event(), events.AcceptConnection)
        self._call("session.new", capabilities={})
        self._call("session.subscribe", events=["log.entryAdded"])
        self._context = self._call("browsingContext.getTree")["contexts"][0]["context"]

    def goto(self, url):
        self._call("browsingContext.navigate", context=self._context, url=url, wait="complete")

    def texts(self, selector):
        """The texts of the elements that a CSS selector finds now. There are none while a link is being followed."""
        script = f"JSON.stringify([...document.querySelectorAll({json.dumps(selector)})].map(e => e.textContent))"
        return [text.strip() for text in json.loads(self._evaluate(script).get("value", "[]"))]

    def expect(self, selector, *parts):
        """Wait until a selector finds as many elements as there are `parts`, and each contains its part."""

        def is_shown():
            texts = self.texts(selector)
            return len(texts) == len(parts) and all(part in text for part, text in zip(parts, texts, strict=True))

        eventually(is_shown, explain=lambda: f"{selector} has {self.texts(selector)}; {self.errors=}")

    def click(self, selector, text=""):
        """Wait for a visible element with a text, and click it."""
        script = f"""{{
            const found = [...document.querySelectorAll({json.dumps(selector)})]
                .find(e => e.checkVisibility() && e.textContent.includes({json.dumps(text)}));
            found?.scrollIntoView({{block: "nearest"}});
            found;
        }}"""
        element = eventually(lambda: self._evaluate(script).get("sharedId"))
        move = {"type": "pointerMove", "x": 0, "y": 0, "origin": {"type": "element", "element": {"sharedId": element}}}
        self._perform("pointer", [move, {"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}])

    def type(self, keys):
        self._perform("key", [{"type": motion, "value": key} for key in keys for motion in ("keyDown", "keyUp")])

    def _perform(self, device, actions):
        source = {"type": device, "id": device, "actions": actions}
        self._call("input.performActions", context=self._context, actions=[source])

    def _evaluate(self, script):
        """Return the value of a script as BiDi describes it, or {} if its document has just been replaced."""
        answer = self._answer(
            "script.evaluate", expression=script, target={"context": self._context}, awaitPromise=False
        )
        return answer.get("result", {}).get("result", {})

    def _call(self, method, **parameters):
        answer = self._answer(method, **parameters)
        assert "success" == answer["type"], answer
        return answer["result"]

    def _answer(self, method, **parameters):
        command_id = next(self._ids)
        self._send(events.TextMessage(json.dumps({"id": command_id, "method": method, "params": parameters})))
        while (message := self._next_message()).get("id") != command_id:
            if message.get("method") == "log.entryAdded" and message["params"]["level"] == "error":
                self.errors.append(message["params"]["text"])
        return message

    def _send(self, event):
        self._socket.sendall(self._protocol.send(event))

    def _next_message(self):
        parts = [self._next_event()]
        while not parts[-1].message_finished:
            parts.append(self._next_event())
        return json.loads("".join(part.data for part in parts))

    def _next_event(self):
        while not (event := next(self._protocol.events(), None)):
            data = self._socket.recv(65_536)
            assert data, "Firefox has closed the connection"
            self._protocol.receive_data(data)
        return event
