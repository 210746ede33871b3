package io.jangbu;

import static io.jangbu.Request.check;

import io.jangbu.JangbuException.Refused;
import io.jangbu.Operation.Kind;
import io.jangbu.Operation.Part;
import java.math.BigInteger;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The operations that create accounts and transfers, and the rules for which of them may be batched. */
final class Writes {
    private Writes() {}

    static Operation<Created, Created> createAccount(Account account) {
        return new Operation<>(put("accounts", account.id(), Records.toJson(account)), Writes::only, null);
    }

    static Operation<Created, Created> createTransfer(Transfer transfer) {
        Map<String, Object> fields = Records.toJson(transfer);
        if (!isAmountKnown(transfer) || !isBatchable(List.of(transfer))) {
            return new Operation<>(put("transfers", transfer.id(), fields), Writes::only, null);
        }
        Part part = new Part(Kind.TRANSFERS, List.of(transfer.id()), Json.write(fields));
        return new Operation<>(put("transfers", transfer.id(), fields), results -> {
            Created created = only(results);
            BigInteger amount = Objects.requireNonNullElse(transfer.amount(), BigInteger.ZERO);
            return created.amount() != null
                    ? created
                    : new Created(created.id(), created.status(), created.timestamp(), amount);
        }, part);
    }

    static Operation<Created, List<Created>> createAccounts(List<Account> accounts) {
        String json = elements("accounts", accounts);
        List<BigInteger> ids = accounts.stream().map(Account::id).toList();
        return new Operation<>(post("accounts", ids, json), results -> all("accounts", results), null);
    }

    static Operation<Created, List<Created>> createTransfers(List<Transfer> transfers) {
        String json = elements("transfers", transfers);
        List<BigInteger> ids = transfers.stream().map(Transfer::id).toList();
        Part part = isBatchable(transfers) ? new Part(Kind.TRANSFERS, ids, json) : null;
        return new Operation<>(post("transfers", ids, json), results -> all("transfers", results), part);
    }

    /**
     * An open chain would include the next call's transfer; a request is imported as a whole or not at all. A node
     * admits control transfers, posts and voids first, but only in a request without other transfers. Near a quota,
     * other calls' holds can take the room of one that expires, and only a single chain can be sent again as a whole.
     */
    private static boolean isBatchable(List<Transfer> transfers) {
        return Batcher.isSmall(transfers)
                && (transfers.stream().limit(transfers.size() - 1).allMatch(each -> each.has("linked"))
                        || transfers.stream().noneMatch(each -> each.has("pending") && each.timeout() > 0))
                && !transfers.get(transfers.size() - 1).has("linked")
                && transfers.stream()
                        .noneMatch(each -> hasAny(each, "imported", "freezing", "unfreezing", "setting_limit"))
                && !transfers.stream().allMatch(each -> hasAny(each, "post_pending_transfer", "void_pending_transfer"));
    }

    private static boolean hasAny(Transfer transfer, String... flags) {
        return Stream.of(flags).anyMatch(transfer::has);
    }

    /** Whether the request says what a batchable transfer moves. Otherwise only the response to a PUT does. */
    private static boolean isAmountKnown(Transfer transfer) {
        return !hasAny(transfer, "balancing_debit", "balancing_credit")
                && !(transfer.has("refund") && Transfer.ALL.equals(transfer.amount()));
    }

    private static String elements(String name, List<? extends Record> records) {
        Records.checkCount(name, records);
        return records.stream().map(Records::toJson).map(Json::write).collect(Collectors.joining(","));
    }

    private static Request<List<Created>> put(String name, BigInteger id, Map<String, Object> fields) {
        fields.remove("id");
        return new Request<>("PUT", "/v1/" + name + "/" + id, Json.write(fields), List.of(id), answer -> {
            Created created = Records.fromJson(Created.class, answer);
            check(id.equals(created.id()), "the result is of another request");
            check(created.stands(), "the status is " + created.status());
            return List.of(created);
        });
    }

    static Request<List<Created>> post(String name, List<BigInteger> ids, String elements) {
        String body = "{\"" + name + "\":[" + elements + "]}";
        return new Request<>("POST", "/v1/" + name, body, ids, answer -> {
            List<Created> results = Records.listFromJson(Created.class, answer.get("results"));
            check(results.stream().map(Created::id).toList().equals(ids), "the results are of another request");
            check(results.stream().allMatch(result -> result.status() != null), "a status is missing");
            return results;
        });
    }

    private static Created only(List<Created> results) {
        Created created = results.get(0);
        if (!created.stands()) {
            throw new Refused(created.status(), "transfer " + created.id(), List.of());
        }
        return created;
    }

    private static List<Created> all(String name, List<Created> results) {
        List<Created> refused = results.stream().filter(result -> !result.stands()).toList();
        if (!refused.isEmpty()) {
            // In a chain, only one event has a reason of its own.
            Created first = refused.stream()
                    .filter(result -> !result.status().equals(Status.LINKED_EVENT_FAILED))
                    .findFirst()
                    .orElse(refused.get(0));
            String message = "%d of %d %s refused; this status is of %s[%d]"
                    .formatted(refused.size(), results.size(), name, name, results.indexOf(first));
            if (refused.size() < results.size()) {
                message += "; the others are in the ledger and must not be made again under new ids";
            }
            throw new Refused(first.status(), message, results);
        }
        return results;
    }
}
