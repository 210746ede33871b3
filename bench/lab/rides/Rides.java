import io.jangbu.AsyncTransactions;
import io.jangbu.Client;
import io.jangbu.Item;
import io.jangbu.JangbuException;
import io.jangbu.Source;
import io.jangbu.Split;
import io.jangbu.StepResult;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.math.BigInteger;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.stream.Collectors;

/** The load generator of {@code jangbu-lab overload} for Java. ../src/overload/generator.rs has the protocol. */
public final class Rides {
    private static final long LEDGER = 700;
    private static final long FARE = 2000;
    private static final long HOLD_SECONDS = 3600;
    private static final Item CAPTURED =
            Item.of("", FARE).withSplits(Split.amount(BigInteger.ONE, 2, 400), Split.amount(BigInteger.TWO, 3, 100));

    private record Ride(long dueMs, int client, String id, BigInteger rider, BigInteger driver) {
        static Ride parse(String line) {
            String[] fields = line.split(" ");
            long dueMs = Long.parseLong(fields[0]);
            int client = Integer.parseInt(fields[1]);
            return new Ride(dueMs, client, fields[2], new BigInteger(fields[3]), new BigInteger(fields[4]));
        }
    }

    private final long beganNs = System.nanoTime();

    public static void main(String[] arguments) throws IOException, InterruptedException {
        List<AsyncTransactions> ledgers = new ArrayList<>();
        for (String nodes : arguments) {
            Client client = Client.builder(nodes.split(","))
                    .ca(Path.of(System.getenv("JANGBU_CA")))
                    .token(System.getenv("JANGBU_TOKEN"))
                    .build();
            ledgers.add(client.async().transactions(LEDGER));
        }

        List<Ride> plan = new ArrayList<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            if (!line.equals("run")) {
                plan.add(Ride.parse(line));
                continue;
            }
            System.out.print(new Rides().run(ledgers, plan));
            System.out.flush();
            plan.clear();
        }
    }

    /** Starts each ride when it is due, and returns the results when all rides have ended. */
    private String run(List<AsyncTransactions> ledgers, List<Ride> plan) throws InterruptedException {
        List<CompletableFuture<String>> results = new ArrayList<>();
        for (Ride ride : plan) {
            long waitMs = ride.dueMs() - nowMs();
            if (waitMs > 0) {
                Thread.sleep(waitMs);
            }
            results.add(book(ledgers.get(ride.client()), ride));
        }
        return results.stream().map(CompletableFuture::join).collect(Collectors.joining());
    }

    private CompletableFuture<String> book(AsyncTransactions ledger, Ride ride) {
        long startedMs = nowMs();
        Item held = Item.of("", FARE).withCode(1).from(Source.of(ride.rider())).to(ride.driver());
        return ledger.hold(ride.id(), List.of(held), HOLD_SECONDS).handle(Rides::outcomeOf).thenCompose(hold -> {
            CompletableFuture<String> captured = hold.equals("ok")
                    ? ledger.capture(ride.id(), List.of(CAPTURED)).handle(Rides::outcomeOf)
                    : CompletableFuture.completedFuture("-");
            return captured.thenApply(
                    capture -> ride.dueMs() + " " + startedMs + " " + nowMs() + " " + hold + " " + capture + "\n");
        });
    }

    private static String outcomeOf(StepResult result, Throwable error) {
        if (error == null) {
            return "ok";
        }
        Throwable cause = error instanceof CompletionException ? error.getCause() : error;
        if (!(cause instanceof JangbuException)) {
            throw new CompletionException(cause);
        }
        if (cause instanceof JangbuException.Overloaded overloaded && overloaded.isLocal()) {
            return "OverloadedLocally";
        }
        return cause.getClass().getSimpleName();
    }

    private long nowMs() {
        return (System.nanoTime() - beganNs) / 1_000_000;
    }
}
