import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.jangbu.Client;
import io.jangbu.Item;
import io.jangbu.JangbuException;
import io.jangbu.Source;
import java.io.IOException;
import java.math.BigInteger;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * A web service that takes payments, and pays each order once, whenever it is killed.
 *
 * <pre>
 * JANGBU_CA=FILE JANGBU_TOKEN=TOKEN java -cp jangbu.jar examples/Service.java JOURNAL PORT NODE…
 * curl -X POST 'localhost:PORT/orders/A-17?from=1&to=2&amount=50000'
 * </pre>
 *
 * <ol>
 *   <li>The order is stored.
 *   <li>The order is paid. Its number is the transaction's id, which makes every repetition safe.
 *   <li>The outcome is stored.
 * </ol>
 *
 * If the service dies or learns no outcome in between, the order stays {@code open}, and step 2 is repeated with the
 * same id: at the next start, every few seconds, and when the customer asks again.
 */
class Service {
    record Order(String number, BigInteger from, BigInteger to, BigInteger amount, String state) {
        Order with(String state) {
            return new Order(number, from, to, amount, state);
        }
    }

    /** Stands for your database: a file with a line for each change, of which the last one of each order counts. */
    static class Orders {
        private final Map<String, Order> orders = new ConcurrentHashMap<>();
        private final FileChannel file;

        Orders(Path path) throws IOException {
            for (String line : Files.exists(path) ? Files.readAllLines(path) : List.<String>of()) {
                String[] fields = line.split("\t");
                // A line without its end was being written when the service died, and nothing was done for it yet.
                if (line.endsWith("\t.")) {
                    BigInteger[] ids = Arrays.stream(fields, 1, 4).map(BigInteger::new).toArray(BigInteger[]::new);
                    orders.put(fields[0], new Order(fields[0], ids[0], ids[1], ids[2], fields[4]));
                }
            }
            file = FileChannel.open(path, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        }

        List<Order> open() {
            return orders.values().stream().filter(order -> order.state.equals("open")).toList();
        }

        /** The order of this number if there is one, or else this one, stored. */
        synchronized Order getOrStore(Order order) throws IOException {
            Order known = orders.get(order.number);
            return known == null ? store(order) : known;
        }

        /** Returns when the order is on the disk: a paid order must never be forgotten. */
        synchronized Order store(Order order) throws IOException {
            String line = "\n" + String.join("\t", order.number, order.from.toString(),
                    order.to.toString(), order.amount.toString(), order.state, ".");
            file.write(ByteBuffer.wrap(line.getBytes(StandardCharsets.UTF_8)));
            file.force(false);
            orders.put(order.number, order);
            return order;
        }
    }

    private final Client client;
    private final Orders orders;

    Service(Client client, Orders orders) {
        this.client = client;
        this.orders = orders;
    }

    /** Pays an open order, or finds that it was paid. Returns the order's state. */
    String settle(Order order) throws IOException {
        if (!order.state.equals("open")) {
            return order.state;
        }
        try {
            Item item = Item.of("", order.amount).withCode(1).from(Source.of(order.from)).to(order.to);
            client.transactions(700).pay(order.number, List.of(item));
            return orders.store(order.with("paid")).state;
        } catch (JangbuException.AlreadyBooked booked) {
            return orders.store(order.with("another order has this number")).state;
        } catch (JangbuException.StepRefused refusal) {
            return orders.store(order.with(refusal.cause())).state;
        } catch (JangbuException error) {
            // No outcome yet. Unavailable, too, says nothing about earlier attempts with this id.
            System.err.println("order " + order.number + " stays open: " + error.getMessage());
            return order.state;
        }
    }

    String pay(String number, BigInteger from, BigInteger to, BigInteger amount) throws IOException {
        Order order = orders.getOrStore(new Order(number, from, to, amount, "open"));
        boolean isSame = order.from.equals(from) && order.to.equals(to) && order.amount.equals(amount);
        return isSame ? settle(order) : "another order has this number";
    }

    void settleOpen() {
        for (Order order : orders.open()) {
            try {
                settle(order);
            } catch (IOException error) {
                System.err.println("order " + order.number + " stays open: " + error);
            }
        }
    }

    void handle(HttpExchange exchange) throws IOException {
        int status = 400;
        String reply = "POST /orders/NUMBER with from, a different to, and amount, each from 1 to 2^128 - 2";
        // Checked before it is stored: an order that can't be paid would stay open for ever.
        Map<String, BigInteger> query = Arrays.stream(String.valueOf(exchange.getRequestURI().getQuery()).split("&"))
                .filter(pair -> pair.matches("(from|to|amount)=\\d+"))
                .map(pair -> pair.split("="))
                .collect(Collectors.toMap(pair -> pair[0], pair -> new BigInteger(pair[1])));
        boolean isValid = query.size() == 3
                && query.values().stream().allMatch(number -> number.signum() > 0 && number.compareTo(Item.ALL) < 0)
                && !query.get("from").equals(query.get("to"));
        // The path is decoded, and a tab or a line break in it would forge a line of the journal.
        Matcher path = Pattern.compile("/orders/([A-Za-z0-9][\\w-]{0,63})")
                .matcher(exchange.getRequestURI().getPath());
        if (exchange.getRequestMethod().equals("POST") && path.matches() && isValid) {
            reply = pay(path.group(1), query.get("from"), query.get("to"), query.get("amount"));
            // 202: "we are on it, ask again", and never "it failed".
            status = reply.equals("paid") ? 200 : reply.equals("open") ? 202 : 409;
        }
        byte[] body = reply.getBytes(StandardCharsets.UTF_8);
        exchange.sendResponseHeaders(status, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }

    public static void main(String[] arguments) throws IOException {
        Client.Builder settings = Client.builder(Arrays.copyOfRange(arguments, 2, arguments.length));
        if (System.getenv("JANGBU_CA") != null) {
            settings.ca(Path.of(System.getenv("JANGBU_CA")));
        }
        Client client = settings.token(System.getenv("JANGBU_TOKEN")).build();
        Service service = new Service(client, new Orders(Path.of(arguments[0])));
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[1])), 0);
        server.createContext("/orders/", service::handle);
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
        Executors.newSingleThreadScheduledExecutor()
                .scheduleWithFixedDelay(service::settleOpen, 0, 5, TimeUnit.SECONDS);
    }
}
