import java.io.IOException;
import java.util.logging.Logger;

/** Logs a line inside a span. The Java agent sets up the exporters, makes the span, and measures the JVM. */
public class App {
    static void checkout() {
        Logger.getLogger("shop").warning("order 4711 is late");
    }

    public static void main(String[] arguments) throws IOException {
        checkout();
        System.in.readAllBytes(); // The test closes the input when it has seen enough.
    }
}
