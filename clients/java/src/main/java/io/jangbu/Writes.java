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
        return new Operation<>(put("accounts", account.id(), Records.toRequest(account)), Writes::only, null);
    }

    static Operation<Created, Created> openNamedAccount(LedgerKey ledger, String name) {
        Request<List<Created>> request = new Request<>("PUT", ledger.accountPath(name), null, List.of(), json -> {
            Created created = Records.fromJson(Created.class, json);
            check(created.id() != null && created.succeeded(), "the result is incomplete");
            return List.of(created);
        });
        return new Operation<>(request, Writes::only, null);
    }

    static Operation<Created, Created> createTransfer(Transfer transfer) {
        Map<String, Object> fields = Records.toRequest(transfer);
        if (!isAmountKnown(transfer) || !isBatchable(List.of(transfer))) {
            return new Operation<>(put("transfers", transfer.id(), fields), Writes::only, null, isUrgent(transfer));
        }
        Part part = new Part(Kind.TRANSFERS, List.of(transfer.id()), Json.write(fields));
        Request<List<Created>> request = put("transfers", transfer.id(), fields);
        return new Operation<>(request, results -> withAmount(only(results), transfer), part, isUrgent(transfer));
    }

    /** Returns the result with an amount. A batch's results have none, so the transfer's own amount is used then. */
    private static Created withAmount(Created created, Transfer transfer) {
        if (created.amount() != null) {
            return created;
        }
        BigInteger amount = Objects.requireNonNullElse(transfer.amount(), BigInteger.ZERO);
        return new Created(created.id(), created.status(), created.timestamp(), amount);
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
        boolean isUrgent = transfers.stream().anyMatch(Writes::isUrgent);
        return new Operation<>(post("transfers", ids, json), results -> all("transfers", results), part, isUrgent);
    }

    /** Returns whether a call's transfers have the same outcome in a batch as in a request of their own. */
    private static boolean isBatchable(List<Transfer> transfers) {
        if (!Batcher.isSmall(transfers)) {
            return false;
        }

        // An open chain would include the next call's transfer.
        int lastIndex = transfers.size() - 1;
        if (transfers.get(lastIndex).has("linked")) {
            return false;
        }

        // Near a quota, another call's hold can take the room of a hold with a timeout. The call must then be sent
        // again, which is possible only if it was refused as a whole, as a single chain is.
        boolean isOneChain = transfers.stream().limit(lastIndex).allMatch(each -> each.has("linked"));
        if (!isOneChain && transfers.stream().anyMatch(each -> each.has("pending") && each.timeout() > 0)) {
            return false;
        }

        // A request's events are all imported, or none is. A node admits a control transfer before other requests.
        if (transfers.stream().anyMatch(each -> each.has("imported") || isControl(each))) {
            return false;
        }

        // A node admits a request first if it only resolves holds. A batch would lose that priority.
        return !transfers.stream().allMatch(Writes::resolvesHold);
    }

    private static boolean isUrgent(Transfer transfer) {
        return resolvesHold(transfer) || isControl(transfer);
    }

    private static boolean resolvesHold(Transfer transfer) {
        return hasAny(transfer, "post_pending_transfer", "void_pending_transfer");
    }

    private static boolean isControl(Transfer transfer) {
        return hasAny(transfer, "freezing", "unfreezing", "setting_limit", "closing_period");
    }

    private static boolean hasAny(Transfer transfer, String... flags) {
        return Stream.of(flags).anyMatch(transfer::has);
    }

    /** Returns whether a transfer moves exactly the amount that it names. The results of a batch have no amounts. */
    private static boolean isAmountKnown(Transfer transfer) {
        boolean isBalancing = hasAny(transfer, "balancing_debit", "balancing_credit");
        boolean refundsAll = transfer.has("refund") && Transfer.ALL.equals(transfer.amount());
        return !isBalancing && !refundsAll;
    }

    /** Checks the records, and returns them as the elements of a JSON array, without the brackets. */
    private static String elements(String name, List<? extends Record> records) {
        Records.checkCount(name, records);
        return records.stream().map(Records::toRequest).map(Json::write).collect(Collectors.joining(","));
    }

    /** Returns the request that creates one record. Removes the id from {@code fields}, because the path has it. */
    private static Request<List<Created>> put(String name, BigInteger id, Map<String, Object> fields) {
        fields.remove("id");
        return new Request<>("PUT", "/v1/" + name + "/" + id, Json.write(fields), List.of(id), json -> {
            Created created = Records.fromJson(Created.class, json);
            check(id.equals(created.id()), "the result belongs to a different request");
            check(created.succeeded(), "the status is " + created.status());
            return List.of(created);
        });
    }

    /** Returns the request that creates a list of {@code accounts} or {@code transfers}, as {@code name} says. */
    static Request<List<Created>> post(String name, List<BigInteger> ids, String elements) {
        String body = "{\"" + name + "\":[" + elements + "]}";
        return new Request<>("POST", "/v1/" + name, body, ids, json -> {
            List<Created> results = Records.listFromJson(Created.class, json.get("results"));
            check(results.stream().map(Created::id).toList().equals(ids), "the results belong to a different request");
            check(results.stream().allMatch(result -> result.status() != null), "a status is missing");
            return results;
        });
    }

    /** Returns the result of a single event, or throws {@link Refused}. */
    private static Created only(List<Created> results) {
        Created created = results.get(0);
        if (!created.succeeded()) {
            throw new Refused(created.status(), "transfer " + created.id(), List.of());
        }
        return created;
    }

    /** Returns the results of a list, or throws {@link Refused} with all of them if any event was refused. */
    private static List<Created> all(String name, List<Created> results) {
        List<Created> refused = results.stream().filter(result -> !result.succeeded()).toList();
        if (!refused.isEmpty()) {
            // In a chain, only one event has a reason of its own.
            Created first = refused.stream()
                    .filter(result -> !result.status().equals(Status.LINKED_EVENT_FAILED))
                    .findFirst()
                    .orElse(refused.get(0));
            String message = "%d of %d %s refused; this status is for %s[%d]"
                    .formatted(refused.size(), results.size(), name, name, results.indexOf(first));
            if (refused.size() < results.size()) {
                message += "; the others are in the ledger and must not be resent under new ids";
            }
            throw new Refused(first.status(), message, results);
        }
        return results;
    }
}
