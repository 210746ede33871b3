package io.jangbu;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.math.BigInteger;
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

/**
 * Makes the calls of clients/conformance with this library: reads a script's client and calls as a line of JSON, writes what
 * they reported.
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
                System.out.println(Json.write(calls.stream().map(call -> report(client, call)).toList()));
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
                case "ca" -> builder.ca(Path.of((String) value));
                case "certificate" ->
                    builder.certificate(Path.of((String) value), Path.of((String) settings.get("key")));
                default -> {}
            }
        });
        return builder.build();
    }

    private static Object report(Client client, Map<String, Object> call) {
        try {
            return make(client, call);
        } catch (JangbuException error) {
            Map<String, Object> report = new LinkedHashMap<>();
            if (error instanceof JangbuException.InvalidRequest invalid) {
                report.put("field", invalid.field());
            } else if (error instanceof JangbuException.NotAllowed notAllowed) {
                report.put("reason", notAllowed.reason());
            } else if (error instanceof JangbuException.Refused refused) {
                report.put("status", refused.status());
                if (!refused.results().isEmpty()) {
                    report.put("results", refused.results().stream().map(Created::status).toList());
                }
            } else if (error instanceof JangbuException.Overloaded overloaded) {
                report.put("retry_after_ms", overloaded.retryAfter().toMillis());
            } else if (error instanceof JangbuException.OutcomeUnknown unknown) {
                if (unknown.getMessage().contains("nothing was done by this call")) {
                    throw new AssertionError(unknown);
                }
                report.put("ids", unknown.ids().stream().map(BigInteger::toString).toList());
            }
            report.put("error", error.getClass().getSimpleName());
            return report;
        }
    }

    private static Object make(Client client, Map<String, Object> call) {
        switch ((String) call.get("call")) {
            case "create_account" -> {
                return client.createAccount(Records.fromJson(Account.class, call.get("account"))).status();
            }
            case "create_transfer" -> {
                Created created = client.createTransfer(Records.fromJson(Transfer.class, call.get("transfer")));
                return Map.of("status", created.status(), "amount", created.amount().toString());
            }
            case "create_transfers" -> {
                List<Object> transfers = (List<Object>) call.get("transfers");
                List<Created> results = client.createTransfers(
                        transfers.stream().map(each -> Records.fromJson(Transfer.class, each)).toList());
                return results.stream().map(Created::status).toList();
            }
            case "get_transfer" -> {
                Transfer found = client.getTransfer(new BigInteger((String) call.get("id"))).orElse(null);
                return found == null
                        ? "absent"
                        : Map.of("id", "" + found.id(), "amount", "" + found.amount(), "state", found.pending().state());
            }
            case "get_refunds" -> {
                Transfer found = client.getTransfer(new BigInteger((String) call.get("id"))).orElseThrow();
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
                return client.getBalanceAt(new BigInteger((String) call.get("id")), at)
                        .<Object>map(found -> List.of("" + found.at(), "" + found.debitsPosted(), "" + found.balance()))
                        .orElse("absent");
            }
            case "account_transfers" -> {
                Map<String, Object> filter = new LinkedHashMap<>();
                filter.put("until", call.get("until"));
                filter.putAll((Map<String, Object>) call.getOrDefault("filter", Map.of()));
                filter.put("limit", call.get("limit"));
                return client.accountTransfers(new BigInteger((String) call.get("id")), filter)
                        .map(row -> List.of(row.id().toString(), row.balanceAfter().toString()))
                        .toList();
            }
            case "events" -> {
                List<Object> pages = new ArrayList<>();
                for (Events page : client.events(Long.parseLong((String) call.get("after")))) {
                    List<String> timestamps = page.events().stream().map(event -> "" + event.timestamp()).toList();
                    pages.add(List.of(timestamps, "" + page.nextAfter()));
                    if (pages.size() == ((Number) call.get("polls")).intValue()) {
                        return pages;
                    }
                }
            }
            default -> {}
        }
        throw new AssertionError(call.get("call"));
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
