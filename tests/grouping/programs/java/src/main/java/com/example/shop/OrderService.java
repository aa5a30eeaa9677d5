package com.example.shop;

import java.io.IOException;
import java.math.BigDecimal;
import java.net.Socket;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import java.util.stream.Stream;

class OrderService {
    record Address(String street) {}

    record Customer(String name, Address address) {}

    enum Plan { BASIC, PREMIUM }

    static class PaymentException extends RuntimeException {
        PaymentException(String message, Throwable cause) {
            super(message, cause);
        }
    }

    private final Map<String, Customer> customers = Stream.of("Ann", "Li Wei", "guest-17", "kim@example.org", "Zoë Müller")
        .collect(Collectors.toMap(name -> name, name -> new Customer(name, null)));

    String label(String name) {
        Customer customer = customers.get(name);
        String firstLine = customer.name();
        return firstLine + "\n" + customer.address().street();
    }

    int addToCart(String quantity) {
        return Integer.parseInt(quantity);
    }

    void pay(String amount) {
        try {
            callBank(new BigDecimal(amount).setScale(2));
        } catch (IOException | ArithmeticException e) {
            throw new PaymentException("Could not charge " + amount + " EUR", e);
        }
    }

    private void callBank(BigDecimal amount) throws IOException {
        try (var bank = new Socket("127.0.0.1", 8443)) {
            bank.getOutputStream().write(amount.toString().getBytes());
        }
    }

    Plan changePlan(String name) {
        return Plan.valueOf(name);
    }

    void reserve(String product) {
        CompletableFuture.runAsync(() -> {
            throw new IllegalStateException("Product " + product + " is sold out");
        }).join();
    }
}
