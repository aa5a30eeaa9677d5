"""A Django site that logs to the file in its first argument, and gets one request for the article in its second."""

import logging
import os
import sys
from wsgiref.util import setup_testing_defaults

import sentry_sdk
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path
from sentry_sdk.integrations.django import DjangoIntegration

PRICES = {"tea": 3}


def price(_request, article):
    return HttpResponse(PRICES.get(article, 0) if os.environ.get("IS_FIXED") else PRICES[article])


urlpatterns = [path("price/<article>", price)]

# The automatic integrations would import every installed framework.
sentry_sdk.init(shutdown_timeout=60, integrations=[DjangoIntegration()], auto_enabling_integrations=False)
logging.basicConfig(filename=sys.argv[1], format="%(asctime)s %(levelname)s %(name)s %(message)s")
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])

environ = {"PATH_INFO": f"/price/{sys.argv[2]}"}
setup_testing_defaults(environ)
get_wsgi_application()(environ, lambda *_: None).close()
