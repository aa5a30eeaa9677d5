"""The views."""

import logging
import threading

from django.db import IntegrityError
from django.http import JsonResponse

from shop import billing
from shop.models import Customer, Subscriber

logger = logging.getLogger(__name__)


def customer(request):
    return JsonResponse({"id": Customer.objects.get(name=request.GET["name"]).pk})


def total(request):
    return JsonResponse({"total": billing.total(40, request.GET["country"], request.GET["currency"])})


def add_to_cart(request):
    return JsonResponse({"quantity": int(request.GET["quantity"])})


def pay(request):
    billing.charge(request.GET["customer"], request.GET["amount"])
    return JsonResponse({"paid": True})


def sync_group(request):
    logger.error("Cannot sync the group %s with the directory", request.GET["group"])
    return JsonResponse({"synced": False})


def redeem(request):
    logger.error(f"Coupon WELCOME was redeemed twice by {request.GET['customer']}")
    return JsonResponse({"redeemed": True})


def subscribe(request):
    email = request.GET["email"]
    Subscriber.objects.get_or_create(email=email)
    try:
        Subscriber.objects.create(email=email)
    except IntegrityError:
        logger.exception("Could not subscribe %s", email)
    return JsonResponse({"subscribed": True})


def render_receipt(name):
    return f"Dear {name}, thank you.".encode("ascii")


def send_receipt(request):
    threading.Thread(target=render_receipt, args=(request.GET["name"],)).start()
    return JsonResponse({"queued": True})
