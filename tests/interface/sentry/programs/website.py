"""A Django site whose view fails. It gets one request, as from a WSGI server. The SDK reads SENTRY_DSN."""

import io
import logging
from wsgiref.util import setup_testing_defaults

import sentry_sdk
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import path
from sentry_sdk.integrations.logging import LoggingIntegration

PRICES = {"tea": 3}


def price(request, article):
    connection = f"postgres://shop:{request.POST['password']}@db/shop"  # noqa: F841 (the SDK sends local variables)
    return PRICES[article]


urlpatterns = [path("price/<article>", price)]

sentry_sdk.init(
    integrations=[LoggingIntegration()], traces_sample_rate=1.0, send_client_reports=False, shutdown_timeout=60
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
