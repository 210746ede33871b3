import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.jangbu.Client;
import io.jangbu.Item;
import io.jangbu.JangbuException;
import io.jangbu.Source;
import io.jangbu.Split;
import io.jangbu.Transactions;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A web service that takes payments, and pays each order once, even if it is killed at any moment.
 *
 * <pre>
 * eval "$(jangbu dev env)"
 * jangbu ledger apply eur.toml
 * java -cp jangbu.jar examples/Service.java eur 8080
 * curl -X POST localhost:8080/customers/alice/orders/18/pizza
 * </pre>
 *
 * The service stores nothing. The request determines the transaction's id and body, so the customer's app resends it
 * until the response is 200 or a refusal. A real service takes the customer from the session, and the price from a
 * signed quote, as examples/marketplace in Jangbu's repository does.
 */
class Service {
    private static final Map<String, Long> PRICES = Map.of("pizza", 12_00L, "salad", 8_50L);
    private static final Pattern ROUTE = Pattern.compile("/customers/([\\w-]+)/orders/([\\w-]+)/(\\w+)");

    record Reply(int status, String text) {}

    private final Transactions ledger;

    Service(Transactions ledger) {
        this.ledger = ledger;
    }

    /** Pays for an order, or finds that it was paid. */
    Reply checkOut(String customer, String order, long amount) {
        try {
            Item food = Item.of("food", amount)
                    .from(Source.of("wallet:" + customer))
                    .to("restaurant:luigi")
                    .withSplits(Split.share("fees", "fee", "10/100"));
            ledger.pay("order:" + customer + ":" + order, List.of(food));
            return new Reply(200, "paid");
        } catch (JangbuException.StepRefused refusal) {
            return new Reply(402, "declined: " + refusal.cause());
        } catch (JangbuException.AlreadyBooked booked) {
            return new Reply(409, "this order was already paid, for another dish");
        } catch (JangbuException.InvalidRequest invalid) {
            return new Reply(400, invalid.getMessage());
        } catch (JangbuException error) {
            // Never report a failure here. Even after Unavailable, an earlier request may have paid the order.
            System.err.println(error.getMessage());
            return new Reply(503, "the outcome isn't known yet: send the same request again");
        }
    }

    void handle(HttpExchange exchange) throws IOException {
        Reply reply = new Reply(404, "POST /customers/KEY/orders/NUMBER/DISH");
        Matcher route = ROUTE.matcher(exchange.getRequestURI().getPath());
        if (exchange.getRequestMethod().equals("POST") && route.matches() && PRICES.containsKey(route.group(3))) {
            reply = checkOut(route.group(1), route.group(2), PRICES.get(route.group(3)));
        }
        byte[] body = reply.text().getBytes(StandardCharsets.UTF_8);
        exchange.sendResponseHeaders(reply.status(), body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }

    public static void main(String[] arguments) throws IOException {
        Service service = new Service(Client.fromEnv().ledger(arguments[0]));
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[1])), 0);
        server.createContext("/", service::handle);
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
    }
}
