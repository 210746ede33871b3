package io.jangbu;

import java.math.BigInteger;
import java.time.Instant;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/** Makes a script's call that names a transaction or has a group of steps, for {@link Vectors}. */
@SuppressWarnings("unchecked")
record StepCalls(Map<String, Object> call) {
    Object make(Client client) {
        if (name().equals("group")) {
            return groupReport(client.together(members(), options(call)));
        }
        if (name().equals("get_transaction")) {
            return transaction(client.transactions(ledger()).get(id()));
        }
        if (name().equals("get_refusal")) {
            return refusal(client.transactions(ledger()).getRefusal(id()));
        }
        Transactions orders = client.transactions(ledger()).with(options(body()));
        return result(switch (name()) {
            case "pay" -> orders.pay(id(), items());
            case "hold" -> orders.hold(id(), items(), timeout());
            case "capture" -> isAll() ? orders.captureAll(id()) : orders.capture(id(), items());
            case "void" -> orders.voidHold(id());
            case "refund" -> isAll() ? orders.refundAll(id(), refundId()) : orders.refund(id(), refundId(), items());
            default -> throw new AssertionError(name());
        });
    }

    CompletableFuture<?> start(AsyncClient client) {
        if (name().equals("group")) {
            return client.together(members(), options(call)).thenApply(this::groupReport);
        }
        if (name().equals("get_transaction")) {
            return client.transactions(ledger()).get(id()).thenApply(StepCalls::transaction);
        }
        if (name().equals("get_refusal")) {
            return client.transactions(ledger()).getRefusal(id()).thenApply(StepCalls::refusal);
        }
        AsyncTransactions orders = client.transactions(ledger()).with(options(body()));
        CompletableFuture<StepResult> started = switch (name()) {
            case "pay" -> orders.pay(id(), items());
            case "hold" -> orders.hold(id(), items(), timeout());
            case "capture" -> isAll() ? orders.captureAll(id()) : orders.capture(id(), items());
            case "void" -> orders.voidHold(id());
            case "refund" -> isAll() ? orders.refundAll(id(), refundId()) : orders.refund(id(), refundId(), items());
            default -> throw new AssertionError(name());
        };
        return started.thenApply(StepCalls::result);
    }

    /** Adds what an error says about a step to the error's report. An absent field is {@code null}. */
    static void addFields(JangbuException error, Map<String, Object> report) {
        if (error instanceof JangbuException.StepRefused refused) {
            report.put("cause", refused.cause());
            report.put("item", refused.item());
            report.put("account_id", refused.accountId() == null ? null : refused.accountId().toString());
            report.put("numbers", numbers(refused.timestamp(), refused.limit(), refused.before(), refused.after()));
            report.put("next_attempt", refused.nextAttempt() == 0 ? null : refused.nextAttempt());
            report.put("state", refused.state());
            refused.stepIndex().ifPresent(index -> report.put("step_index", index));
            report.put("booked", bookedFlags(refused.stepResults()));
        } else if (error instanceof JangbuException.AlreadyBooked booked) {
            report.put("result", result(booked.result()));
            report.put("booked", bookedFlags(booked.stepResults()));
        } else if (error instanceof JangbuException.OutcomeUnknown unknown) {
            report.put("transaction_id", unknown.transactionId());
        }
    }

    private List<Step> members() {
        List<Map<String, Object>> members = (List<Map<String, Object>>) call.get("steps");
        return members.stream().map(member -> new StepCalls(member).build()).toList();
    }

    private Step build() {
        Steps steps = new Steps(ledger()).with(options(body()));
        return switch (name()) {
            case "pay" -> steps.pay(id(), items());
            case "hold" -> steps.hold(id(), items(), timeout());
            case "capture" -> isAll() ? steps.captureAll(id()) : steps.capture(id(), items());
            case "void" -> steps.voidHold(id());
            case "refund" -> isAll() ? steps.refundAll(id(), refundId()) : steps.refund(id(), refundId(), items());
            default -> throw new AssertionError(name());
        };
    }

    private Object groupReport(List<StepResult> results) {
        if (call.containsKey("include_legs")) {
            return results.stream().map(StepCalls::result).toList();
        }
        return results.stream().map(StepResult::state).toList();
    }

    /** Returns which steps of a group are booked, or {@code null} for the one result of a lone step. */
    private static Object bookedFlags(List<StepResult> results) {
        return results.size() == 1 ? null : results.stream().map(StepResult::booked).toList();
    }

    private static Object result(StepResult result) {
        Map<String, Object> report = new LinkedHashMap<>();
        report.put("status", result.status());
        report.put("state", result.state());
        if (result.booked()) {
            Map<String, String> amounts = new LinkedHashMap<>();
            result.amounts().forEach((name, amount) -> amounts.put(name, amount.toString()));
            report.put("amounts", amounts);
            report.put("legs", result.legs().stream().map(StepCalls::line).toList());
        }
        return report;
    }

    private static String line(Transfer leg) {
        return leg.leg().item() + " " + leg.debitAccountId() + " " + leg.creditAccountId() + " " + leg.amount();
    }

    private static Object transaction(Optional<Transaction> found) {
        if (found.isEmpty()) {
            return "absent";
        }
        Object items = found.get().items().stream()
                .map(item -> item.name() + " " + item.amount() + " " + item.refunded())
                .toList();
        Object steps = found.get().steps().stream()
                .map(step -> Arrays.<Object>asList(step.step(), step.refundId(), step.legs().size()))
                .toList();
        return Map.of("state", found.get().state(), "items", items, "steps", steps);
    }

    private static Object refusal(Optional<StepRefusal> found) {
        if (found.isEmpty()) {
            return "absent";
        }
        StepRefusal refusal = found.get();
        Object numbers = numbers(refusal.timestamp(), refusal.limit(), refusal.before(), refusal.after());
        return Map.of("cause", refusal.cause(), "numbers", numbers);
    }

    private static List<String> numbers(long timestamp, BigInteger limit, BigInteger before, BigInteger after) {
        return limit == null ? null : Stream.of(timestamp, limit, before, after).map(String::valueOf).toList();
    }

    private List<Item> items() {
        List<Map<String, Object>> items = (List<Map<String, Object>>) body().get("items");
        for (Map<String, Object> item : items) {
            item.putIfAbsent("name", "");
            item.replace("amount", "all", Item.ALL);
        }
        return Records.listFromJson(Item.class, items);
    }

    private static StepOptions options(Map<String, Object> fields) {
        StepOptions options = new StepOptions();
        fields.forEach((name, value) -> {
            switch (name) {
                case "attempt" -> options.attempt(((Number) value).intValue());
                case "include_legs" -> options.includeLegs();
                case "conditions" -> options.conditions(((List<?>) value).stream().map(StepCalls::condition).toList());
                case "effective_at" -> options.effectiveAt(Instant.EPOCH.plusNanos(Long.parseLong((String) value)));
                case "reference" -> options.reference((String) value);
                case "memo" -> options.memo((String) value);
                default -> {}
            }
        });
        return options;
    }

    private static Condition condition(Object json) {
        Map<String, Object> fields = new LinkedHashMap<>((Map<String, Object>) json);
        BigInteger accountId = new BigInteger((String) fields.remove("account_id"));
        String name = fields.keySet().iterator().next();
        if (name.equals("unchanged")) {
            Account balances = Records.fromJson(Account.class, fields.get(name));
            return Condition.unchanged(Records.with(balances, "id", accountId));
        }
        BigInteger bound = new BigInteger((String) fields.get(name));
        return switch (name) {
            case "min_balance" -> Condition.minBalance(accountId, bound);
            case "max_balance" -> Condition.maxBalance(accountId, bound);
            case "max_debits" -> Condition.maxDebits(accountId, bound);
            case "max_credits" -> Condition.maxCredits(accountId, bound);
            default -> throw new AssertionError(name);
        };
    }

    private long timeout() {
        return ((Map<String, Number>) body().get("hold")).getOrDefault("timeout", 0).longValue();
    }

    private boolean isAll() {
        return body().containsKey("all");
    }

    private Map<String, Object> body() {
        return (Map<String, Object>) call.get("body");
    }

    private String name() {
        return (String) call.get("call");
    }

    private long ledger() {
        return ((Number) call.get("ledger")).longValue();
    }

    private String id() {
        return (String) call.get("transaction_id");
    }

    private String refundId() {
        return (String) call.get("refund_id");
    }
}
