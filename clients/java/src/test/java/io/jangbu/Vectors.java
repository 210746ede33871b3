package io.jangbu;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.math.BigInteger;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.function.Supplier;

/**
 * Makes the calls of clients/conformance with this library: reads a script's client and calls as a line of JSON,
 * and writes what they reported.
 */
@SuppressWarnings("unchecked")
final class Vectors {
    public static void main(String[] arguments) throws IOException {
        System.setOut(new PrintStream(System.out, true, StandardCharsets.UTF_8));
        BufferedReader scripts = new BufferedReader(new InputStreamReader(System.in));
        for (String line = scripts.readLine(); line != null; line = scripts.readLine()) {
            Map<String, Object> script = (Map<String, Object>) Json.parse(line);
            List<Map<String, Object>> calls = (List<Map<String, Object>>) script.get("calls");
            if (calls.get(0).get("call").equals("ids")) {
                System.out.println(Json.write(List.of(ids(calls.get(0)))));
                continue;
            }
            try (Client client = client((Map<String, Object>) script.get("client"))) {
                System.out.println(Json.write(
                        calls.stream().map(call -> report(call, () -> make(timed(client, call), call))).toList()));
            }
        }
    }

    private static Client client(Map<String, Object> settings) {
        List<String> nodes = (List<String>) settings.get("nodes");
        Client.Builder builder = Client.builder(nodes.toArray(String[]::new));
        settings.forEach((name, value) -> {
            switch (name) {
                case "timeout_ms" -> builder.timeout(Duration.ofMillis(((Number) value).longValue()));
                case "attempt_timeout_ms" -> builder.attemptTimeout(Duration.ofMillis(((Number) value).longValue()));
                case "token" -> builder.token((String) value);
                case "token_file" -> builder.tokenFile(Path.of((String) value));
                case "read_token_file" -> builder.readTokenFile(Path.of((String) value));
                case "read_token" -> builder.readToken((String) value);
                case "cluster_id" -> builder.clusterId((String) value);
                case "read_endpoints" -> builder.readEndpoints(((List<String>) value).toArray(String[]::new));
                case "read" -> builder.read((String) value);
                case "ca" -> builder.ca(Path.of((String) value));
                case "certificate" ->
                    builder.certificate(Path.of((String) value), Path.of((String) settings.get("key")));
                case "batching" -> builder.batching((Boolean) value);
                case "batches_max" -> builder.batchesMax(((Number) value).intValue());
                case "connections_max" -> builder.connectionsMax(((Number) value).intValue());
                case "queue_max" -> builder.queueMax(((Number) value).intValue());
                default -> {}
            }
        });
        return builder.build();
    }

    private static Object report(Map<String, Object> call, Supplier<Object> result) {
        try {
            return result.get();
        } catch (JangbuException error) {
            Map<String, Object> report = new LinkedHashMap<>();
            if (error instanceof JangbuException.InvalidRequest invalid) {
                report.put("field", invalid.field().replace("clusterId", "cluster_id"));
            } else if (error instanceof JangbuException.NotAllowed notAllowed) {
                report.put("reason", notAllowed.reason());
            } else if (error instanceof JangbuException.Refused refused) {
                report.put("status", refused.status());
                if (!refused.results().isEmpty()) {
                    report.put("results", refused.results().stream().map(Created::status).toList());
                }
            } else if (error instanceof JangbuException.HistoryChanged changed) {
                report.put("last_common", changed.lastCommon());
            } else if (error instanceof JangbuException.Overloaded overloaded) {
                report.put("retry_after_ms", overloaded.retryAfter().toMillis());
                if (overloaded.isLocal()) {
                    report.put("is_local", true);
                }
            } else if (error instanceof JangbuException.OutcomeUnknown unknown) {
                if (unknown.getMessage().contains("this call had no effect")) {
                    throw new AssertionError(unknown);
                }
                report.put("ids", unknown.ids().stream().map(BigInteger::toString).toList());
            }
            StepCalls.addFields(error, report);
            report.values().removeIf(value -> value == null);
            if (call.containsKey("says")) {
                report.put("message", error.getMessage());
            }
            report.put("error", error.getClass().getSimpleName());
            return report;
        }
    }

    private static Object make(Client client, Map<String, Object> call) {
        if (call.containsKey("transaction_id") || call.containsKey("steps")) {
            return new StepCalls(call).make(client);
        }
        switch ((String) call.get("call")) {
            case "account_id" -> {
                byte[] secret = HexFormat.of().parseHex((String) call.get("secret"));
                return "" + AccountIds.accountId(secret, number(call, "ledger").longValue(), (String) call.get("key"));
            }
            case "close_period" -> {
                Transfer.Builder closing = Transfer.closePeriod(
                        id(call), Instant.parse((String) call.get("closed_until")), number(call, "account"),
                        number(call, "against"), number(call, "ledger").longValue(), number(call, "code").intValue());
                return client.createTransfer(closing.build()).status();
            }
            case "create_account" -> {
                return client.createAccount(Records.fromJson(Account.class, call.get("account"))).status();
            }
            case "create_transfer" -> {
                return created(client.createTransfer(Records.fromJson(Transfer.class, call.get("transfer"))));
            }
            case "create_transfers" -> {
                return statuses(client.createTransfers(transfers(call)));
            }
            case "get_account" -> {
                return balance(client.getAccount(id(call)));
            }
            case "lookup_accounts" -> {
                return found(client.lookupAccounts(Load.ids(call.get("ids"))));
            }
            case "together" -> {
                return together(client, (List<Map<String, Object>>) call.get("calls"), call.get("gate"));
            }
            case "load" -> {
                return new Load(client, call).run();
            }
            case "get_transfer" -> {
                return hold(client.getTransfer(id(call)));
            }
            case "get_refunds" -> {
                Transfer found = client.getTransfer(id(call)).orElseThrow();
                List<List<String>> refunds =
                        found.refunds().stream().map(each -> List.of("" + each.amount(), each.memo())).toList();
                return List.of("" + found.refunded(), refunds);
            }
            case "query_accounts" -> {
                return client.queryAccounts((Map<String, Object>) call.get("filter"))
                        .map(row -> List.of(row.reference(), row.memo(), "" + row.limit(), row.flags()))
                        .toList();
            }
            case "query_transfers" -> {
                return client.queryTransfers((Map<String, Object>) call.get("filter"))
                        .map(row -> List.of(row.reference(), row.memo()))
                        .toList();
            }
            case "get_balance_at" -> {
                Instant at = Instant.parse((String) call.get("at"));
                return client.getBalanceAt(id(call), at)
                        .<Object>map(found -> List.of("" + found.at(), "" + found.debitsPosted(), "" + found.balance()))
                        .orElse("absent");
            }
            case "account_transfers" -> {
                Map<String, Object> filter = new LinkedHashMap<>();
                filter.put("until", call.get("until") instanceof String text ? Instant.parse(text) : call.get("until"));
                filter.putAll(filter(call));
                filter.put("limit", call.get("limit"));
                return client.accountTransfers(id(call), filter)
                        .map(row -> List.of(row.id().toString(), row.balanceAfter().toString()))
                        .toList();
            }
            case "events" -> {
                List<Object> pages = new ArrayList<>();
                for (Events page : client.events((String) call.get("cursor"), filter(call))) {
                    pages.add(page(page));
                    if (pages.size() == ((Number) call.get("polls")).intValue()) {
                        return pages;
                    }
                }
            }
            default -> {}
        }
        throw new AssertionError(call.get("call"));
    }

    /** Starts the calls in order, and then waits for their reports. */
    private static List<Object> together(Client client, List<Map<String, Object>> calls, Object gate) {
        List<CompletableFuture<?>> started = new ArrayList<>();
        for (Map<String, Object> call : calls) {
            passGate(call.get("gate"));
            started.add(start(timed(client, call).async(), call));
        }
        passGate(gate);
        List<Object> reports = new ArrayList<>();
        for (int index = 0; index < calls.size(); index++) {
            CompletableFuture<?> future = started.get(index);
            reports.add(report(calls.get(index), () -> joined(future)));
        }
        return reports;
    }

    /** If there is a gate, connects to it, and waits until the gate closes the connection. */
    private static void passGate(Object gate) {
        if (gate instanceof Number port) {
            try (Socket socket = new Socket("127.0.0.1", port.intValue())) {
                socket.getInputStream().readAllBytes();
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }

    private static Object joined(CompletableFuture<?> future) {
        try {
            return future.join();
        } catch (CompletionException failure) {
            throw (RuntimeException) failure.getCause();
        }
    }

    private static CompletableFuture<?> start(AsyncClient client, Map<String, Object> call) {
        if (call.containsKey("transaction_id") || call.containsKey("steps")) {
            return new StepCalls(call).start(client);
        }
        return switch ((String) call.get("call")) {
            case "create_account" ->
                client.createAccount(Records.fromJson(Account.class, call.get("account"))).thenApply(Created::status);
            case "create_transfer" ->
                client.createTransfer(Records.fromJson(Transfer.class, call.get("transfer")))
                        .thenApply(Vectors::created);
            case "create_transfers" -> client.createTransfers(transfers(call)).thenApply(Vectors::statuses);
            case "get_account" -> client.getAccount(id(call)).thenApply(Vectors::balance);
            case "get_transfer" -> client.getTransfer(id(call)).thenApply(Vectors::hold);
            case "lookup_accounts" -> client.lookupAccounts(Load.ids(call.get("ids"))).thenApply(Vectors::found);
            case "events" ->
                client.events((String) call.get("cursor"), filter(call)).thenApply(page -> List.of(page(page)));
            default -> throw new AssertionError(call.get("call"));
        };
    }

    private static Client timed(Client client, Map<String, Object> call) {
        return call.get("timeout_ms") instanceof Number ms
                ? client.withTimeout(Duration.ofMillis(ms.longValue()))
                : client;
    }

    private static Map<String, Object> filter(Map<String, Object> call) {
        return (Map<String, Object>) call.getOrDefault("filter", Map.of());
    }

    private static BigInteger id(Map<String, Object> call) {
        return number(call, "id");
    }

    private static BigInteger number(Map<String, Object> call, String name) {
        return new BigInteger(call.get(name).toString());
    }

    private static List<Transfer> transfers(Map<String, Object> call) {
        return Records.listFromJson(Transfer.class, call.get("transfers"));
    }

    private static Object created(Created created) {
        return Map.of("status", created.status(), "amount", created.amount().toString());
    }

    private static Object statuses(List<Created> results) {
        return results.stream().map(Created::status).toList();
    }

    private static Object balance(Optional<Account> account) {
        return account.map(found -> "" + found.balance()).orElse("absent");
    }

    private static Object found(List<Account> accounts) {
        return accounts.stream().map(account -> "" + account.id()).toList();
    }

    private static Object hold(Optional<Transfer> transfer) {
        return transfer.<Object>map(found -> Map.of(
                        "id", "" + found.id(), "amount", "" + found.amount(), "state", found.pending().state()))
                .orElse("absent");
    }

    private static Object page(Events page) {
        Object events = page.events().stream()
                .map(event -> List.<Object>of(event.cursor(), "" + event.timestamp(), event.continues()))
                .toList();
        return List.of(events, page.cursor(), page.hasMore());
    }

    private static List<String> ids(Map<String, Object> call) {
        Iterator<Object> clock = ((List<Object>) call.get("clock")).iterator();
        ByteBuffer randomness = ByteBuffer.wrap(HexFormat.of().parseHex((String) call.get("randomness")));
        IdGenerator ids = new IdGenerator(() -> ((Number) clock.next()).longValue(), count -> {
            byte[] bytes = new byte[count];
            randomness.get(bytes);
            return bytes;
        });
        List<String> made = new ArrayList<>();
        while (clock.hasNext()) {
            made.add(ids.next().toString());
        }
        return made;
    }

    private Vectors() {}
}
