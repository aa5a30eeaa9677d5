package com.example;

import io.sentry.Attachment;
import io.sentry.ITransaction;
import io.sentry.Sentry;
import io.sentry.SentryLevel;
import io.sentry.protocol.User;
import io.sentry.util.CheckInUtils;

/** Reports the troubles that test_sdks.py expects, and crashes. The SDK reads SENTRY_DSN and SENTRY_RELEASE. */
public class Shop {
    static void total(int order) {
        throw new IllegalArgumentException("order " + order + " has no price");
    }

    static void discount(int order) {
        throw new IllegalArgumentException("order " + order + " has no price");
    }

    static void connect() {
        throw new SecurityException("the bank is away");
    }

    static void charge() {
        try {
            connect();
        } catch (SecurityException cause) {
            throw new RuntimeException("the payment failed", cause);
        }
    }

    static void checkout() {
        throw new IllegalStateException("the cart is gone");
    }

    static void report(Runnable action) {
        try {
            action.run();
        } catch (RuntimeException error) {
            Sentry.captureException(error);
        }
    }

    public static void main(String[] arguments) throws Exception {
        Sentry.init(options -> {
            options.setEnableExternalConfiguration(true);
            options.addInAppInclude("com.example");
            options.setTracesSampleRate(1.0);
            options.getLogs().setEnabled(true);
            options.setPrintUncaughtStackTrace(true);
            options.setSendClientReports(false);
            options.setFlushTimeoutMillis(60_000);
            options.setReadTimeoutMillis(60_000);
        });
        User user = new User();
        user.setId("42");
        Sentry.setUser(user);
        Sentry.setTag("plan", "gold");

        // These are declined first, so that the SDK knows our rate limits when the errors happen.
        Sentry.startSession();
        Sentry.startTransaction("browse", "task").finish();
        Sentry.flush(60_000);

        Sentry.addBreadcrumb("opened the cart");
        Sentry.configureScope(scope -> scope.addAttachment(new Attachment("two\nlines".getBytes(), "cart.txt")));
        ITransaction buying = Sentry.startTransaction("buy", "task");
        System.out.println("INFO buying trace_id=" + Sentry.getTraceparent().getTraceId());
        report(() -> total(17));
        report(() -> total(18));
        report(() -> discount(17));
        report(() -> charge());
        buying.finish();
        Sentry.captureMessage("the stock is low", SentryLevel.WARNING);
        Sentry.logger().warn("the shelf is empty");
        CheckInUtils.withCheckIn("nightly", () -> null);
        Sentry.flush(60_000);
        checkout();
    }
}
