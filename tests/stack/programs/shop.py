"""A Django application for gunicorn. As a script, it runs the task that its argument names."""

import asyncio
import logging
import os
import sqlite3
import sys
import threading
import time
import traceback
from http.client import HTTPConnection

from django.conf import settings

logging.basicConfig(level=logging.DEBUG, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
log = logging.getLogger("shop")
urlpatterns = []


def application():
    from django.core.wsgi import get_wsgi_application  # noqa: PLC0415 (tasks start faster without these)
    from django.http import HttpResponse  # noqa: PLC0415
    from django.urls import re_path  # noqa: PLC0415

    log.info("loading the application")
    settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY=os.environ["SHOP_KEY"])
    urlpatterns.append(re_path("", lambda request: HttpResponse(respond(request))))
    return get_wsgi_application()


def respond(request):
    log.debug("handling a request")
    match request.path:
        case "/login":
            log.warning("login failed user=ada password=%s", request.GET["password"])
        case "/checkout":
            connect("warehouse")
        case "/pay":
            try:
                connect("bank")
            except RuntimeError:
                log.exception("payment failed")
        case "/products":
            try:
                connect("cache")
            except RuntimeError:
                log.info("using the database instead", exc_info=True)
        case path if path.startswith("/orders/"):
            place_order(path.removeprefix("/orders/"), request.GET, request.headers["X-Request-ID"])
    return "ok"


def place_order(order, form, request_id):
    pairs = f"order={order} user={form['user']} request_id={request_id}"
    log.info("order %s received %s", order, pairs)
    for service in ("stock", "prices"):
        start = time.monotonic()
        api = HTTPConnection(os.environ["API"])
        api.request("GET", f"/api/{service}?customer={form['customer']}", headers={"X-Request-ID": request_id})
        api.getresponse().read()
        api.close()
        log.info("the upstream call took %dms on %s", 1_000 * (time.monotonic() - start), service)
    if form.get("card") == "expired":
        log.warning("card declined %s", pairs)
    else:
        log.info("order %s paid %s", order, pairs)


def connect(name):
    try:
        return {}[name]
    except KeyError as error:
        raise RuntimeError(f"no address for the {name}") from error


def report():
    try:
        sqlite3.connect(":memory:").execute("SELECT sum(total) FROM sales")
    except sqlite3.Error:
        log.exception("the report failed")


async def send_mail():
    await asyncio.sleep(0)
    connect("mail server")


def run(task):
    log.info("starting a task")
    if task == "migrate":
        connect("database")
    log.debug("reading the settings")
    match task:
        case "mail":
            asyncio.run(send_mail())
        case "index":
            thread = threading.Thread(target=connect, args=["search engine"])
            thread.start()
            thread.join()
        case "report":
            report()
        case "rates":
            try:
                connect("exchange")
            except RuntimeError:
                traceback.print_exc()
    log.info("the task is done")


if __name__ == "__main__":
    run(sys.argv[1])
