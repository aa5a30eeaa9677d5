"""What happens on the machine. A scene runs programs, and declares the records that its trouble must become."""

import string
import sys
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass

import urllib3

from common.hostport import split
from scripts.launcher.free_ports import free_addresses
from tests.support.selection.requirements import SHIPPERS

SERVICES = ("api", "backup", "billing", "cart", "nginx", "shop", "till")
SECRETS = ("hunter2", "k7Qx91mZ", "tok-5f2a9c1e77", "4111 1111 1111 1111")
REFUSED_ORDERS = 110  # The manual's rules fire above 100.
GUNICORN = (sys.executable, "-m", "gunicorn", "--no-control-socket", "shop:application()", "--bind")


@dataclass(frozen=True)
class Incident:
    """Output that must become exactly one record."""

    service: str
    text: str  # is in no other record of the service
    begins: str = ""  # is in the first line
    ends: str = ""  # is in the last line
    level: str = "error"  # `error` includes `fatal`

    def __str__(self):
        return f"{self.service}: {self.text}"


@dataclass(frozen=True)
class Scene:
    """A function of a `Machine`, and its incidents. Any further error in the log fails the tests."""

    play: Callable
    incidents: tuple

    @property
    def name(self):
        return self.play.__name__


SCENES = []


def scene(*incidents):
    """Add a function to SCENES, which are played in this order."""

    def add(play):
        SCENES.append(Scene(play, incidents))
        return SCENES[-1]

    return add


@scene(Incident("shop", "no address for the database", "Traceback", "RuntimeError"))
def python_script_crashes_after_an_info_line(machine):
    machine.run("shop", sys.executable, "shop.py", "migrate", exit_code=1)


@scene(Incident("shop", "no address for the mail server", "Traceback", "RuntimeError"))
def python_module_crashes_in_asyncio_after_a_debug_line(machine):
    machine.run("shop", sys.executable, "-m", "shop", "mail", exit_code=1)


@scene(Incident("shop", "no address for the search engine", "Exception in thread", "RuntimeError"))
def python_thread_crashes(machine):
    machine.run("shop", sys.executable, "shop.py", "index")


@scene(Incident("shop", "no such table: sales", "the report failed", "sqlite3.OperationalError"))
def python_logs_an_exception_of_its_database(machine):
    machine.run("shop", sys.executable, "shop.py", "report")


@scene()
def python_prints_a_trace_after_a_debug_line(machine):
    """The output looks like `log.debug(…, exc_info=True)`, so it is no error. But no drop may take it."""
    machine.run("shop", sys.executable, "shop.py", "rates")


@scene(
    Incident("shop", "KeyError: 'SHOP_KEY'", "Exception in worker process", "SHOP_KEY"),
    Incident("shop", "exited with code 3"),
    Incident("shop", "[ERROR] Shutting down"),
    Incident("shop", "Worker failed to boot"),
)
def gunicorn_fails_to_boot(machine):
    machine.run("shop", *GUNICORN, *free_addresses(1), exit_code=3)


@scene(Incident("cart", "cannot load the settings", "cart.js:", "Node.js v"))
def node_throws_after_a_debug_line(machine):
    machine.run("cart", "node", "cart.js", "throw", exit_code=1, merged=True)


@scene(Incident("cart", "cannot load the prices", "cart.js:", "Node.js v"))
def node_leaves_a_rejection_unhandled(machine):
    machine.run("cart", "node", "cart.js", "reject", exit_code=1)


@scene(Incident("cart", "Cannot find module", "node:internal/modules", "Node.js v"))
def node_lacks_a_module(machine):
    machine.run("cart", "node", "cart.js", "require", exit_code=1)


@scene(Incident("billing", "cannot parse the tax rate", 'Exception in thread "main"', " more"))
def java_crashes(machine):
    machine.run("billing", "java", "Billing", "crash", exit_code=1)


@scene(
    Incident("billing", "cannot parse the amount", "SEVERE:", " more"),
    Incident("billing", "cannot parse the discount", "WARNING:", " more", level="warn"),
    Incident("billing", "cannot parse the due date", 'Exception in thread "reminders"', " more"),
)
def java_logs_exceptions_and_loses_a_thread(machine):
    machine.run("billing", "java", "Billing", "invoices")


@scene(Incident("api", "no region is configured", "panic:", "api.go:"))
def go_panics(machine):
    machine.run("api", "./api", "panic", exit_code=2)


@scene(Incident("api", "nil pointer dereference", "panic:", "api.go:"))
def goroutine_panics(machine):
    machine.run("api", "./api", "nil", exit_code=2)


@scene(
    Incident("shop", "no address for the warehouse", "Internal Server Error: /checkout", "RuntimeError"),
    Incident("shop", "no address for the bank", "payment failed", "RuntimeError"),
    Incident("shop", "no address for the cache", "using the database instead", "RuntimeError", level="info"),
    Incident("cart", "cannot load the coupon", "request failed", "    at "),
    Incident("cart", "cannot load the stock", "Error: cannot load the stock", "    at "),
    Incident("cart", "session opened", "session opened", "}", level="info"),
    Incident("api", "refund without an order", "http: panic serving", "server.go:"),
    Incident("nginx", "upstream prematurely closed"),
)
def customers_visit_the_site(machine):
    """Some requests through nginx raise exceptions, one is slow, and all orders of one customer are refused."""
    with running_site(machine) as site:
        for path, status in REQUESTS:
            assert status == site.request("GET", path).status, path


@contextmanager
def running_site(machine):
    """Connections to nginx, with the three services behind it."""
    nginx, shop, cart, api = free_addresses(4)
    template = string.Template((machine.folder / "nginx.conf").read_text())
    (machine.folder / "site.conf").write_text(template.substitute(nginx=nginx, shop=shop, cart=cart, api=api))
    with (
        machine.serving("shop", shop, *GUNICORN, shop, SHOP_KEY="key", API=api),
        machine.serving("cart", cart, "node", "cart.js", str(split(cart)[1])),
        machine.serving("api", api, "./api", api),
        machine.serving("nginx", nginx, SHIPPERS / "usr/sbin/nginx", "-p", ".", "-c", "site.conf", "-e", "stderr"),
        urllib3.HTTPConnectionPool(*split(nginx), retries=False, timeout=60) as site,
    ):
        yield site


REQUESTS = [
    ("/healthz", 200),
    ("/products", 200),
    ("/login?password=hunter2", 200),
    ("/reset/k7Qx91mZ", 200),
    ("/orders/4711?user=bob&customer=globex", 200),
    ("/orders/4712?user=ada&customer=initech&card=expired", 200),
    ("/cart/offers", 200),
    ("/cart/reviews", 200),
    ("/pay", 200),
    ("/checkout", 500),
    ("/cart/session", 200),
    ("/cart/coupon", 500),
    ("/cart/stock", 500),
    ("/api/refund?customer=globex", 502),
    ("/api/report?customer=globex", 200),
    *[("/api/orders?customer=acme", 503)] * REFUSED_ORDERS,
    ("/healthz", 200),
]


@scene(Incident("till", "drawer is stuck"), Incident("till", "paper is low", level="warn"))
def till_logs_in_a_format_of_its_own(machine):
    machine.run("till", "sh", "till.sh")


@scene()
def backup_succeeds(machine):
    machine.run("backup", "sh", "backup.sh", merged=True)


@scene(Incident("backup", "Killed", "Killed", "Killed"))
def backup_is_killed(machine):
    machine.run("backup", "sh", "backup.sh", "killed", exit_code=137, merged=True)


INCIDENTS = [incident for played in SCENES for incident in played.incidents]
ERRORS = [incident for incident in INCIDENTS if incident.level == "error"]
