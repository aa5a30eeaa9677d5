"""The tables."""

from django.db import models


class Customer(models.Model):
    """Somebody who has ordered."""

    name = models.CharField(max_length=100)


class Subscriber(models.Model):
    """A recipient of the newsletter."""

    email = models.EmailField(unique=True)
