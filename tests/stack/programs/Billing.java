import java.util.logging.Level;
import java.util.logging.Logger;

/** A batch program with the default format of java.util.logging. With the argument "crash", its start fails. */
public class Billing {
    private static final Logger LOG = Logger.getLogger("billing");

    public static void main(String[] arguments) throws InterruptedException {
        LOG.info("starting");
        if (arguments[0].equals("crash")) {
            parse("tax rate");
        }
        LOG.info("charging the card 4111 1111 1111 1111");
        try {
            parse("amount");
        } catch (IllegalStateException error) {
            LOG.log(Level.SEVERE, "invoice failed", error);
        }
        try {
            parse("discount");
        } catch (IllegalStateException error) {
            LOG.log(Level.WARNING, "charging the full price", error);
        }
        LOG.info("sending reminders");
        Thread worker = new Thread(() -> parse("due date"), "reminders");
        worker.start();
        worker.join();
        LOG.info("all invoices are sent");
    }

    private static int parse(String name) {
        try {
            return Integer.parseInt("n/a");
        } catch (NumberFormatException error) {
            throw new IllegalStateException("cannot parse the " + name, error);
        }
    }
}
