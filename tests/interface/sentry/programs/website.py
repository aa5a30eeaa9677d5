"""A Django site whose view fails. It gets one request, as from a WSGI server. The SDK reads SENTRY_DSN."""

import io
import logging
import sys
from wsgiref.util import setup_testing_defaults

import sentry_sdk
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import path
from sentry_sdk.integrations.django import DjangoIntegration
from sentry_sdk.integrations.logging import LoggingIntegration

PRICES = {"tea": 3}


def add_trace_id(record):
    record.trace_id = sentry_sdk.get_traceparent()[:32]
    return True


handler = logging.StreamHandler(sys.stdout)
handler.addFilter(add_trace_id)
handler.setFormatter(logging.Formatter("%(levelname)s %(message)s trace_id=%(trace_id)s"))
shop_log = logging.Logger("shop")  # noqa: LOG001 (it has no parent, so the line is printed once)
shop_log.addHandler(handler)


def price(request, article):
    shop_log.info("buying")
    connection = f"postgres://shop:{request.POST['password']}@db/shop"  # noqa: F841 (the SDK sends local variables)
    return PRICES[article]


urlpatterns = [path("price/<article>", price)]

sentry_sdk.init(
    integrations=[DjangoIntegration(), LoggingIntegration()],
    auto_enabling_integrations=False,  # They import every installed framework.
    traces_sample_rate=1.0,
    send_client_reports=False,
    shutdown_timeout=60,
)
logging.basicConfig(format="%(levelname)s %(message)s")
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])

secret = "hunter2"[::-1]  # The SDK sends source lines too, so they must not contain it.
form = f"password={secret}".encode()
environ = {
    "REQUEST_METHOD": "POST",
    "PATH_INFO": "/price/coffee",
    "QUERY_STRING": f"access_token={secret}",
    "HTTP_AUTHORIZATION": f"Bearer {secret}",
    "HTTP_COOKIE": f"sessionid={secret}",
    "CONTENT_TYPE": "application/x-www-form-urlencoded",
    "CONTENT_LENGTH": str(len(form)),
    "wsgi.input": io.BytesIO(form),
}
setup_testing_defaults(environ)
get_wsgi_application()(environ, lambda *_: None).close()
