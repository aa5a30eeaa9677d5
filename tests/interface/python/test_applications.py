"""Tests of the logging handler in whole programs: the set-ups of the logging cookbook, uvicorn, gunicorn and Django."""

import os
import signal
import socket
import subprocess
import sys
import uuid

import pytest
import urllib3

from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.collector import collecting
from tests.support.commands import url

# A handler that waits where it must not wait makes its test hang: RETRY_S is longer than any test may take.
HEAD = """
import atexit, logging, logging.config, logging.handlers, multiprocessing, os, queue, signal, sys, threading
URL, RUN, RETRY_S = os.environ["URL"], os.environ["RUN"], 3600
root = logging.getLogger()
root.setLevel("DEBUG")
SETTINGS = {"class": "threefold.Handler", "url": URL, "run": RUN, "retry_s": RETRY_S}
CONFIG = {"version": 1, "disable_existing_loggers": False, "handlers": {"log": SETTINGS}, "root": {"handlers": ["log"]}}

def new(**options):
    import threefold
    return threefold.Handler(threefold.Client(URL), run=RUN, **{"retry_s": RETRY_S, "wait_s": RETRY_S, **options})

def attach(**options):
    root.addHandler(new(**options))

def log(*_):
    for number in range(5):
        root.warning("record %d", number)

def fork(job):
    if not (child := os.fork()):
        job()
        os._exit(0)
    os.waitpid(child, 0)
"""
RECORDS = [f"record {number}" for number in range(5)]
MAIN = "\nif __name__ == '__main__':\n    "
METHODS = ("fork", "forkserver", "spawn")
FILE_CONFIG = """
import configparser
parser = configparser.ConfigParser()
parser.read_dict({
    "loggers": {"keys": "root"}, "handlers": {"keys": "log"}, "formatters": {"keys": ""},
    "logger_root": {"handlers": "log"},
    "handler_log": {"class": "threefold.Handler", "args": repr((URL,)), "kwargs": repr({"run": RUN})},
})
logging.config.fileConfig(parser)
log()
"""
PROGRAMS = {
    "later dictConfig": "attach(); logging.config.dictConfig({'version': 1}); log()",
    "dictConfig twice": "logging.config.dictConfig(CONFIG); log(); logging.config.dictConfig(CONFIG)",
    "nested client": "SETTINGS['client'] = {'()': 'threefold.Client', 'urls': [SETTINGS.pop('url')]}\n"
    "logging.config.dictConfig(CONFIG); log()",
    "fileConfig": FILE_CONFIG,
    "basicConfig": "attach(); logging.basicConfig(handlers=[new()], format='%(message)s', force=True); log()",
    "after shutdown": "attach(); logging.shutdown(); log()",
    "QueueListener": "records, handler = queue.Queue(), new()\n"
    "root.addHandler(logging.handlers.QueueHandler(records))\n"
    "listener = logging.handlers.QueueListener(records, handler); listener.start()\n"
    "log(); records.join(); handler.flush(); listener.stop()",
    "MemoryHandler": "root.addHandler(logging.handlers.MemoryHandler(100, target=new())); log()",
    "filter": "attach(); root.handlers[0].addFilter(lambda record: record.args); root.error('hidden'); log()",
    "fork and _exit": "attach(); fork(log)",
    "fork with a queue": "attach(); log(); fork(lambda: None)",
    "handler made in the job": "fork(lambda: (attach(), log()))",
    "exec": "attach(); log(); os.execl(sys.executable, sys.executable, '-c', '')",
    "early atexit": "atexit.register(log); attach()",
    "late atexit": "attach(); atexit.register(log)",
    "handler made in atexit": "atexit.register(lambda: (attach(), log()))",
    "late thread": "attach(); threading.Thread(target=lambda: (threading.main_thread().join(), log())).start()",
    "finalizer": "attach(); last = type('Last', (), {'__del__': log})()",
    "SIGTERM": "signal.signal(signal.SIGTERM, signal.SIG_DFL)\n"  # coverage installs a handler of its own
    "attach(); log(); signal.raise_signal(signal.SIGTERM)",
    "SIGTERM as an exit": "signal.signal(signal.SIGTERM, lambda *_: sys.exit()); attach(); log()\n"
    "os.kill(os.getpid(), signal.SIGTERM)",
    "_exit in dictConfig": "attach()\n"
    "logging.config.dictConfig({'version': 1, 'filters': {'end': {'()': lambda: (log(), os._exit(0))}}})",
    "shutdown after dictConfig": "attach(exit_hooks=False); logging.config.dictConfig({'version': 1})\n"
    "log(); logging.shutdown(); os._exit(0)",
    "supports_fd": "attach(); assert os.execve in os.supports_fd; log()",
    "pool with default wait_s": "import threefold.handler; threefold.handler.STALLED_S = RETRY_S; attach(wait_s=None)"
    f"{MAIN}with multiprocessing.Pool(1) as pool: pool.apply(log)",
    "own signal handler": "signal.signal(signal.SIGTERM, log); attach(); signal.raise_signal(signal.SIGTERM)",
    "no hooks": f"attach(exit_hooks=False){MAIN}multiprocessing.get_context('forkserver').Process(target=log).start()",
    **{name: f"attach(){MAIN}multiprocessing.get_context('{name}').Process(target=log).start()" for name in METHODS},
    **{
        f"{name} pool": f"attach(){MAIN}with multiprocessing.get_context('{name}').Pool(1) as pool: pool.apply(log)"
        for name in METHODS
    },
}

DJANGO = """
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.urls import path

root.setLevel("INFO")
if "settings" not in os.environ["CASE"]:
    attach()
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], LOGGING={} if root.handlers else CONFIG)
urlpatterns = [path("pay", lambda request: log() or 1 / 0)]
wsgi, django = get_wsgi_application(), get_asgi_application()

async def asgi(scope, receive, send):
    while scope["type"] == "lifespan":
        kind = (await receive())["type"]
        root.warning(kind)
        await send({"type": kind + ".complete"})
        if kind.endswith("shutdown"):
            return
    await django(scope, receive, send)

if __name__ == "__main__":
    import uvicorn
    uvicorn.run(asgi, fd=int(sys.argv[1]))
"""
SERVERS = {
    "uvicorn.run": "program.py {}",
    "uvicorn": "-m uvicorn --fd {} program:asgi",
    "gunicorn with settings": "-m gunicorn --no-control-socket --bind fd://{} program:wsgi",
    "gunicorn --preload": "-m gunicorn --no-control-socket --bind fd://{} --preload program:wsgi",
}


@pytest.fixture
def run_id():
    """The value of a field that only the records of this test have."""
    return uuid.uuid4().hex


@pytest.fixture
def start(tmp_path, run_id):
    """Starts a program that can import the client as `threefold`, and kills its processes after the test."""
    (tmp_path / "threefold").symlink_to(ROOT / "scripts" / "client")
    started = []

    def popen(code, address, arguments="program.py", case="", **options):
        (tmp_path / "program.py").write_text(HEAD + code)
        environ = os.environ | {"URL": address, "FACADE_URL": address, "RUN": run_id, "CASE": case}
        if "Pool(" in code or code == DJANGO:
            # These end by SIGTERM. Coverage's handler would kill uvicorn, and fails in a worker that is exiting anyway.
            environ = {name: value for name, value in environ.items() if not name.startswith("COVERAGE_")}
        options |= {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True, "start_new_session": True}
        started.append(subprocess.Popen([sys.executable, *arguments.split()], cwd=tmp_path, env=environ, **options))
        return started[-1]

    yield popen
    for process in started:
        with process:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


def stored(cluster, run_id):
    """The texts that a program has stored."""
    with Client(url(cluster)) as client:
        return [message.text for message in client.read(run=run_id)]


def complaints(process):
    """What a program writes to stderr until it ends, except that the facade is slow."""
    return [line for line in process.communicate()[1].splitlines() if "no response within" not in line]


@pytest.mark.parametrize("name", PROGRAMS)
def test_every_record_is_stored_once(host, start, run_id, name):
    """Nothing else is stored or printed, and the program ends as it would without the handler."""
    process = start(PROGRAMS[name], url(host))

    assert [] == complaints(process)
    assert (-signal.SIGTERM if name == "SIGTERM" else 0) == process.returncode
    assert RECORDS == stored(host, run_id)


@pytest.mark.needs("django", "gunicorn", "uvicorn")
@pytest.mark.parametrize("name", SERVERS)
def test_a_web_application_logs_until_it_is_stopped(host, start, run_id, name):
    """Django's own record of an exception is stored, too, and so are the last records before the exit."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        number, port = listening.fileno(), listening.getsockname()[1]
        process = start(DJANGO, url(host), SERVERS[name].format(number), name, pass_fds=[number])
    with urllib3.PoolManager(retries=False) as pool:
        assert 500 == pool.request("GET", f"http://127.0.0.1:{port}/pay").status
    process.terminate()
    assert [] == [line for line in complaints(process) if line.startswith("threefold")]

    texts = stored(host, run_id)
    assert RECORDS == [text for text in texts if text.startswith("record")]
    assert any("ZeroDivisionError" in text for text in texts)
    assert name.startswith("uvicorn") == ("lifespan.shutdown" in texts)


def test_a_refusal_in_a_pool_reaches_the_parent(host, start):
    """The pool does not hang."""
    code = f"import threefold{MAIN}with multiprocessing.Pool(1) as pool: pool.map(threefold.Client(URL).send, [''])"

    assert complaints(start(code, url(host)))[-1].endswith("RefusedError: 400: No message provided")


def test_a_wrong_url_is_reported_at_once_and_delays_no_configuration(start):
    """A configuration that removes the handler is reported, too."""
    code = "attach(); log(); input(); logging.config.dictConfig({'version': 1, 'root': {'level': 'INFO'}}); input()"
    process = start(code, address := free_addresses(1)[0])
    assert address in process.stderr.readline()
    print(file=process.stdin, flush=True)

    assert "removed the handler" in process.stderr.readline()


@pytest.mark.parametrize("code", ["attach(retry_s=0); log()", "atexit.register(log); attach(retry_s=0)"])
def test_a_program_ends_although_its_facade_stays_down(start, code):
    """It says that records are lost."""
    with collecting() as facade:
        facade.status = lambda _records: 503
        process = start(code, facade.url)

        assert any("not stored" in line for line in complaints(process))
        assert 0 == process.returncode


REMOVE = "logging.config.dictConfig({'version': 1, 'root': {'level': 'INFO'}})"
REMOVALS = {
    "second configuration": "logging.config.dictConfig({'version': 1})\n"
    f"[thread.join() for thread in threading.enumerate()[1:]]; {REMOVE}",
    "another handler stays": f"logging.getLogger('audit').addHandler(new()); {REMOVE}",
    "basicConfig": "logging.basicConfig(force=True)",
}


@pytest.mark.parametrize("name", REMOVALS)
def test_a_removed_handler_says_so(start, name):
    """In one line."""
    with collecting() as facade:
        (line,) = complaints(start(f"attach(); {REMOVALS[name]}", facade.url))

    assert "removed the handler" in line


# Coverage installs a handler of its own. Without a flush, the records would wait for a whole batch.
UNHANDLED = """
import subprocess, threefold.handler.sender
signal.signal(signal.SIGTERM, signal.SIG_DFL)
threefold.handler.sender.GATHER_S = RETRY_S

def term():
    os.kill(os.getpid(), signal.SIGTERM)

def wait_until_disarmed():
    while threefold.handler.sigterm._c_api()[0](signal.SIGTERM):
        os.sched_yield()

def in_thread(job):
    (thread := threading.Thread(target=job)).start()
    thread.join()
"""
TERMINATED = {
    "plain": "attach(); log(); term()",
    "logged in a thread": "attach(); in_thread(log); term()",
    "created in a thread": "in_thread(attach); log(); term()",
    "within a log call": "attach(); log()\nwith logging._lock, root.handlers[0]._sender()._changed: term()",
    "in a call into C": "attach(); log(); root.handlers[0].flush(); wait_until_disarmed()\n"
    "subprocess.Popen('kill $PPID', shell=True); sum(range(10**15))",
    "forked child": "attach(); fork(lambda: (log(), term(), root.error('survived'))); term()",
    "passed on": "attach(); log(); previous = signal.signal(signal.SIGTERM, log)\n"
    "assert previous == signal.SIG_DFL; signal.signal(signal.SIGTERM, previous); signal.raise_signal(signal.SIGTERM)",
}


@pytest.mark.parametrize("name", TERMINATED)
def test_an_unhandled_sigterm_sends_the_queue_and_ends_the_program(host, start, run_id, name):
    process = start(UNHANDLED + TERMINATED[name], url(host))

    assert [] == complaints(process)
    assert -signal.SIGTERM == process.returncode
    assert RECORDS == stored(host, run_id)


@pytest.mark.parametrize(
    "code",
    [
        "attach(); assert not signal.getsignal(signal.SIGTERM); signal.signal(signal.SIGTERM, log); term()",
        "signal.signal(signal.SIGTERM, signal.SIG_IGN); attach(); log(); term()",
        "import faulthandler; faulthandler.register(signal.SIGTERM, sys.stdout); attach(); log(); term()",
    ],
    ids=["later", "ignored", "in C"],
)
def test_a_program_that_handles_sigterm_goes_on(host, start, run_id, code):
    process = start(UNHANDLED + code, url(host))

    assert [] == complaints(process)
    assert 0 == process.returncode
    assert RECORDS == stored(host, run_id)


def test_sigterm_ends_a_program_whose_flush_hangs(start):
    code = (
        "threefold.handler.sigterm.LATEST_END_S = 0.2; threefold.handler.SIGTERM_S = RETRY_S; attach(); log(); term()"
    )
    process = start(UNHANDLED + code, f"http://{free_addresses(1)[0]}")
    assert -signal.SIGTERM == process.wait(30)


def test_sigterm_ends_a_child_that_has_not_logged_even_in_a_call_into_c(host, start):
    code = "attach(); log(); child = multiprocessing.get_context('fork').Process(target=sum, args=[range(10**15)])\n"
    code += "child.start(); child.terminate(); child.join()"
    assert 0 == start(UNHANDLED + code, url(host)).wait(30)


def test_a_forked_job_does_not_wait_out_an_outage(start):
    """It reports what it loses."""
    code = "import threefold.handler; threefold.handler.CLOSE_S = RETRY_S; attach(retry_s=None); fork(log)"
    with collecting() as facade:
        facade.status = lambda _records: 503

        assert "threefold: 5 log records were not stored" in complaints(start(code, facade.url))
