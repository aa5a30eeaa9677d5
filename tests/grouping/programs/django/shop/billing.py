"""Prices and payments."""

import socket
from decimal import Decimal

VAT = {"DE": 19, "FR": 20}
RATES = {"EUR": 1, "USD": 1.1}


class PaymentError(Exception):
    """The customer was not charged."""


def total(net, country, currency):
    gross = net * (100 + VAT[country]) / 100
    return gross * RATES[currency]


def to_cents(amount):
    return int(Decimal(amount) * 100)


def call_bank(cents):
    with socket.create_connection(("127.0.0.1", 8443)) as bank:
        bank.sendall(b"%d\n" % cents)


def charge(customer, amount):
    try:
        call_bank(to_cents(amount))
    except (OSError, ArithmeticError) as error:
        raise PaymentError(f"could not charge {customer}") from error
