package io.jangbu;

import java.math.BigInteger;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.IntStream;

/** The call {@code load} of clients/conformance: concurrent callers, each making one single call after another. */
final class Load {
    private static final long FARE = 10;
    private static final long HOLD_SECONDS = 3600;

    private final Client client;
    private final Map<String, Object> call;
    private final List<BigInteger> accounts;
    private final String kind;
    private final Transactions ledger;
    private final AsyncTransactions asyncLedger;
    private final Map<Integer, String> outcomes = new ConcurrentHashMap<>();
    private final double startedAt = Threads.now();
    private int startedCount;

    Load(Client client, Map<String, Object> call) {
        this.client = client;
        this.call = call;
        accounts = ids(call.get("accounts"));
        kind = (String) call.get("kind");
        ledger = client.transactions(number("ledger").longValue());
        asyncLedger = client.async().transactions(number("ledger").longValue());
    }

    static List<BigInteger> ids(Object json) {
        return ((List<?>) json).stream().map(id -> new BigInteger((String) id)).toList();
    }

    Map<String, Object> run() {
        List<CompletableFuture<Void>> callers = IntStream.range(0, number("callers").intValue()).mapToObj(caller -> {
            CompletableFuture<Void> done = new CompletableFuture<>();
            if (Boolean.TRUE.equals(call.get("threads"))) {
                return CompletableFuture.runAsync(this::callBlocking, Threads.POOL);
            }
            callAsync(done);
            return done;
        }).toList();
        callers.forEach(CompletableFuture::join);
        return Map.of(
                "seconds", (Threads.now() - startedAt) / 1e3,
                "outcomes", IntStream.range(0, outcomes.size()).mapToObj(outcomes::get).toList());
    }

    private void callBlocking() {
        for (int index = next(); index >= 0; index = next()) {
            try {
                record(index, make(index));
            } catch (JangbuException error) {
                record(index, error);
            }
        }
    }

    private void callAsync(CompletableFuture<Void> done) {
        // A loop, as callbacks of futures that are done at once would overflow the stack.
        for (int next = next(); next >= 0; next = next()) {
            int index = next;
            CompletableFuture<?> future = start(index);
            CompletableFuture<?> recorded =
                    future.handle((result, error) -> record(index, error == null ? result : error));
            if (!recorded.isDone()) {
                recorded.thenRun(() -> callAsync(done));
                return;
            }
        }
        done.complete(null);
    }

    private Object make(int index) {
        return switch (kind) {
            case "lookup" -> client.getAccount(account(index));
            case "pay" -> client.createTransfer(payment(index));
            case "order" -> ledger.pay(transactionId(index), withSplits(fare(index), index));
            case "ride" -> {
                ledger.hold(transactionId(index), List.of(fare(index)), HOLD_SECONDS);
                yield ledger.capture(transactionId(index), capturedItems(index));
            }
            default -> throw new IllegalArgumentException("unknown kind of load: " + kind);
        };
    }

    private CompletableFuture<?> start(int index) {
        return switch (kind) {
            case "lookup" -> client.async().getAccount(account(index));
            case "pay" -> client.async().createTransfer(payment(index));
            case "order" -> asyncLedger.pay(transactionId(index), withSplits(fare(index), index));
            case "ride" -> asyncLedger.hold(transactionId(index), List.of(fare(index)), HOLD_SECONDS)
                    .thenCompose(held -> asyncLedger.capture(transactionId(index), capturedItems(index)));
            default -> throw new IllegalArgumentException("unknown kind of load: " + kind);
        };
    }

    /** The index of the next call, or -1 at the end. */
    private synchronized int next() {
        boolean isOver = Threads.now() - startedAt > number("seconds").doubleValue() * 1e3;
        return isOver || startedCount >= number("count").longValue() ? -1 : startedCount++;
    }

    private String record(int index, Object outcome) {
        if (outcome instanceof CompletionException wrapper) {
            return record(index, wrapper.getCause());
        }
        if (outcome instanceof StepResult step) {
            return outcomes.put(index, step.status());
        }
        if (outcome instanceof Optional<?> account) {
            return outcomes.put(index, account.isPresent() ? "found" : "absent");
        }
        return outcomes.put(
                index, outcome instanceof Created created ? created.status() : outcome.getClass().getSimpleName());
    }

    private Transfer payment(int index) {
        return Transfer.builder(new BigInteger((String) call.get("first_id")).add(BigInteger.valueOf(index)))
                .debitAccountId(account(index))
                .creditAccountId(account(index + 1))
                .amount(1)
                .ledger(number("ledger").longValue())
                .code(1)
                .build();
    }

    private String transactionId(int index) {
        return call.get("first_id") + "-" + index;
    }

    private Item fare(int index) {
        return Item.of("", FARE).withCode(1).from(Source.of(account(index))).to(account(index + 1));
    }

    private List<Item> capturedItems(int index) {
        return withSplits(Item.of("", FARE), index);
    }

    private List<Item> withSplits(Item item, int index) {
        return List.of(item.withSplits(Split.amount(account(index + 2), 2, 2), Split.amount(account(index + 3), 3, 1)));
    }

    private BigInteger account(int index) {
        return accounts.get(index % accounts.size());
    }

    private Number number(String name) {
        return (Number) call.get(name);
    }
}
