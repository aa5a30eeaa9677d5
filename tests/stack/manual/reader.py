"""Does what a reader does with an example of each language."""

import logging
import logging.config
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from unittest import mock

import urllib3

import scripts.client
from common.runtime.process_setup import take_option
from tests.stack.manual import answers
from tests.stack.manual.pages import LOGQL
from tests.support import commands

SERVER = re.compile(r"(http://)?(localhost|127\.0\.0\.1):5000|https://logs\.example(?![.\w])")
MESSAGE_ID = re.compile(r"[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}")


class PageReader:
    """Follows one page. Its requests go to the proxy at `url`, which fills `exchanges`; those of `client` do not."""

    def __init__(self, url, exchanges, client):
        self._url, self._exchanges, self._client = url, exchanges, client
        self._python_names = {"signal": signal, "sys": sys}

    def follow(self, example):
        """Run an example, and return its output. Raises an exception if it does not work."""
        runners = {"sh": self._shell, "python": self._python, "toml": self._toml, "query": self._query}
        assert example.language in runners, "nothing runs this language; see tests/stack/manual/not_run.py"
        self._exchanges.clear()
        output = runners[example.language](SERVER.sub(self._url, example.text))
        answers.check(self._exchanges, self._client)
        return output

    def _shell(self, command):
        command = MESSAGE_ID.sub(lambda _: self._client.send("a message with an id"), command)
        program, *arguments = shlex.split(command, comments=True)
        if re.fullmatch(r"THREEFOLD_\w+=\S+", command):
            name, _, value = command.partition("=")
            return self._threefold("config", "check", **{name: value})
        if program == "threefold" and not {"|", ">", "<", "&&"} & {*arguments}:
            return self._threefold(*arguments)
        source, is_piped, rest = command.partition(" | threefold ")
        if is_piped:
            return self._threefold(*shlex.split(rest, comments=True), stdin=self._shell(source))
        shell = ["bash", "-e", "-o", "pipefail", "-c", command]
        environ = os.environ | {"FACADE_URL": self._url}
        return _output_of(subprocess.run(shell, env=environ, capture_output=True, text=True, check=False, timeout=120))

    def _threefold(self, *arguments, stdin="", **environ):
        """Run a command in this process. One that would run forever ends after what is there."""
        config, arguments = take_option("--config", list(arguments))
        if config:
            environ["THREEFOLD_CONFIG"] = config
        match arguments:
            case ["collect", *_]:
                arguments += ["--once", "--state", tempfile.mkdtemp()]
            case ["tail", *_] if "-f" in arguments:
                arguments.remove("-f")
            case ["erase", *_] if "--query" in arguments:
                arguments.append("--yes")
        # A rule's preview of a whole day is costly, and `answers.check` does not need it.
        with mock.patch.object(scripts.client.Client, "preview_alert", return_value={}):
            output = _output_of(commands.threefold(*arguments, stdin=stdin, FACADE_URL=self._url, **environ))
        assert not re.search(r"\b0 (records stored|messages)", output), output
        return output

    def _python(self, code):
        """`follow` would wait forever, so it reads what is there."""
        sys.modules["threefold"] = scripts.client  # its name in the wheel
        with mock.patch.object(scripts.client.Client, "follow", scripts.client.Client.read):
            exec(code, self._python_names)  # noqa: S102 (our own manual)
        if settings := self._python_names.pop("LOGGING", None):
            logging.config.dictConfig(settings)
            logging.getLogger("shop").info("configured")
        for handler in logging.root.handlers[:]:
            logging.root.removeHandler(handler)
            handler.close()
            assert self._exchanges, "the handler has sent nothing"
        return ""

    def _toml(self, text):
        """Save the block in the file that the page's later commands name, and give it to its program."""
        tables = tomllib.loads(text)
        if "source" in tables:
            Path("sources.toml").write_text(text)
            return self._threefold("collect", "--sources", "sources.toml")
        if "[alerts." in text:
            Path("rules.toml").write_text(text)
            return self._threefold("alerts", "apply", "rules.toml")

        Path("config.toml").write_text(text)
        for key, name in re.findall(r'(\w+)_file = "(.+?)"', text):
            path = Path(name)
            path.parent.mkdir(exist_ok=True)
            path.write_text(self._url if key.endswith("url") else "123:secret")
        for query in tables.get("storage", {}).get("drop", ()):
            self._query(query)
        variables = dict.fromkeys(re.findall(r'_env = "(\w+)"', text), "secret")
        return self._threefold("config", "check", "--config", "config.toml", **variables)

    def _query(self, query):
        if LOGQL.search(query):
            url = f"{self._url}/loki/api/v1/query_range"
            return urllib3.request("GET", url, fields={"query": query}, timeout=60).data.decode()
        return self._threefold("query" if "| stats" in query else "tail", "--", query)


def _output_of(ended):
    assert 0 == ended.returncode, ended.stdout + ended.stderr
    return ended.stdout + ended.stderr
