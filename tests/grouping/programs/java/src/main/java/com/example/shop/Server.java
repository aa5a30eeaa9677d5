package com.example.shop;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.LocalDate;
import java.util.concurrent.Executors;
import java.util.function.Consumer;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

public class Server {
    private static final Logger log = LoggerFactory.getLogger(Server.class);

    public static void main(String[] args) throws IOException {
        var orders = new OrderService();
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 8000), 0);
        route(server, "/label", orders::label);
        route(server, "/cart", orders::addToCart);
        route(server, "/pay", orders::pay);
        route(server, "/plans", orders::changePlan);
        route(server, "/reserve", orders::reserve);
        route(server, "/groups/sync", group -> log.error("Cannot sync the group {} with the directory", group));
        route(server, "/coupons", customer -> log.error("Coupon WELCOME was redeemed twice by " + customer));
        route(server, "/reminders", day -> new Thread(() -> remind(day)).start());
        server.setExecutor(Executors.newFixedThreadPool(4));
        server.start();
    }

    private static void remind(String day) {
        log.info("Reminder set for {}", LocalDate.parse(day));
    }

    private static void route(HttpServer server, String path, Consumer<String> action) {
        server.createContext(path, exchange -> {
            try {
                action.accept(exchange.getRequestURI().getQuery());
                exchange.sendResponseHeaders(204, -1);
            } catch (RuntimeException e) {
                log.error("Request to {} failed", path, e);
                exchange.sendResponseHeaders(500, -1);
            }
            exchange.close();
        });
    }
}
