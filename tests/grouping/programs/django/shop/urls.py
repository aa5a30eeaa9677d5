"""The routes."""

from django.urls import path

from shop import views

urlpatterns = [
    path("customers", views.customer),
    path("total", views.total),
    path("cart", views.add_to_cart),
    path("pay", views.pay),
    path("groups/sync", views.sync_group),
    path("coupons", views.redeem),
    path("newsletter", views.subscribe),
    path("receipts", views.send_receipt),
]
