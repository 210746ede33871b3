package io.jangbu;

import static io.jangbu.Request.check;

import io.jangbu.JangbuException.InvalidRequest;
import io.jangbu.Operation.Kind;
import io.jangbu.Operation.Part;
import java.math.BigInteger;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The operations that read, with one consistency. */
record Reads(String consistency) {
    /** How long a node waits for change events: below the idle timeouts of proxies. */
    private static final Duration POLL = Duration.ofSeconds(10);
    /** This time is later than every timestamp, and RFC 3339 can still express it. */
    private static final Instant LATEST = Instant.parse("9999-01-01T00:00:00Z");

    private static final List<String> QUERY_FILTERS = List.of(
            "reference", "ledger", "code", "user_data_128", "user_data_64", "user_data_32", "since", "until", "limit",
            "reversed");
    private static final List<String> STATEMENT_FILTERS = List.of(
            "side", "control", "open", "posted_only", "code", "user_data_128", "user_data_64", "user_data_32", "since",
            "until", "limit", "reversed");
    private static final List<String> EVENT_FILTERS = List.of("after", "ledger");
    private static final List<String> LEDGER_EVENT_FILTERS = List.of("after");
    private static final List<String> LINE_FILTERS = List.of("since", "until", "limit");
    private static final List<String> KIND_FILTERS = List.of("min_balance", "max_balance", "since", "limit");

    Operation<Account, Optional<Account>> getAccount(BigInteger id) {
        Request<List<Account>> request = record("account", Account.class, id);
        return new Operation<>(request, Reads::first, new Part(Kind.ACCOUNT_LOOKUPS, List.of(id), "\"" + id + "\""));
    }

    Operation<Account, Account> getNamedAccount(LedgerKey ledger, String name) {
        return get(ledger.accountPath(name) + "?read=" + consistency, Duration.ZERO, json -> {
            Account found = Records.fromJson(Account.class, json.get("account"));
            boolean isOwn = name.equals(found.name()) && ledger.is(found.ledger(), found.ledgerName());
            check(isOwn, "the record belongs to a different request");
            return found;
        });
    }

    /** Reads a page of the statement of a named account, which is empty if the account hasn't been opened. */
    Operation<?, Statement> statement(LedgerKey ledger, String name, Map<String, ?> filter) {
        checkNames(filter, LINE_FILTERS);
        return get(url(ledger.accountPath(name) + "/statement", filter), Duration.ZERO, Reads::checkedStatement);
    }

    Operation<Statement, Optional<Statement>> statement(LedgerKey ledger, BigInteger id, Map<String, ?> filter) {
        checkNames(filter, LINE_FILTERS);
        String path = ledger.path() + "/accounts/" + Records.checkId("id", id) + "/statement";
        Request<List<Statement>> request = getIfPresent(url(path, filter), Reads::checkedStatement);
        return new Operation<>(request, Reads::first, null);
    }

    private static Statement checkedStatement(Map<String, Object> json) {
        check(json.get("lines") != null, "the lines are missing");
        return Records.fromJson(Statement.class, json);
    }

    Operation<?, Page<Account>> accountsOfKind(LedgerKey ledger, String kind, Map<String, ?> filter) {
        checkNames(filter, KIND_FILTERS);
        Map<String, Object> query = new LinkedHashMap<>();
        query.put("kind", Records.checkDeclaredName("kind", kind));
        query.putAll(filter);
        String path = ledger.path() + "/accounts";
        // The link to the next page may have the ledger's number instead of its name.
        Predicate<String> isOwnLink =
                next -> next.startsWith(path + "?") || next.matches("/v1/ledgers/\\d+/accounts\\?.*");
        Predicate<Account> belongs = each -> ledger.is(each.ledger(), each.ledgerName());
        return page(isOwnLink, url(path, query), "accounts", Account.class, belongs);
    }

    Operation<?, List<Declaration>> listLedgers() {
        String path = "/v1/ledgers?read=" + consistency;
        return get(path, Duration.ZERO, json -> Records.listFromJson(Declaration.class, json.get("ledgers")));
    }

    Operation<Transfer, Optional<Transfer>> getTransfer(BigInteger id) {
        return new Operation<>(record("transfer", Transfer.class, id), Reads::first, null);
    }

    /**
     * Reads the first page of a transaction. Each page has one record: the transaction with all steps up to that page,
     * and with that page's state and sums. A page has no record if the transaction doesn't exist.
     */
    Operation<?, Page<Transaction>> getTransaction(LedgerKey ledger, String id) {
        return transactionPage(ledger, id, ledger.transactionPath(id) + "?read=" + consistency, List.of());
    }

    private static Operation<?, Page<Transaction>> transactionPage(
            LedgerKey ledger, String id, String url, List<BookedStep> earlierSteps) {
        Request<List<Page<Transaction>>> request = getIfPresent(url, json -> {
            Transaction found = checkedTransaction(ledger, id, json);
            String next = (String) json.get("next");
            // The link to the next page may have the ledger's number instead of its name.
            boolean isNextOwn = next == null
                    || next.startsWith(ledger.transactionPath(id) + "?")
                    || next.startsWith(new LedgerKey(found.ledger(), null).transactionPath(id) + "?");
            check(isNextOwn, "the next page belongs to a different list");

            List<BookedStep> steps = Stream.concat(earlierSteps.stream(), found.steps().stream()).toList();
            Operation<?, Page<Transaction>> nextPage = next == null ? null : transactionPage(ledger, id, next, steps);
            return new Page<>(List.of(Records.with(found, "steps", steps)), nextPage);
        });
        return new Operation<>(request, pages -> first(pages).orElse(new Page<>(List.of(), null)), null);
    }

    /** Reads a transaction's stored refusal, which a node returns as a part of the error for an absent transaction. */
    Operation<StepRefusal, Optional<StepRefusal>> getRefusal(LedgerKey ledger, String id) {
        Function<Map<String, Object>, List<StepRefusal>> found = json -> {
            checkedTransaction(ledger, id, json);
            return List.of();
        };
        Function<Map<String, Object>, List<StepRefusal>> absent = json -> {
            Object refusal = json.get("refusal");
            return refusal == null ? List.of() : List.of(Records.fromJson(StepRefusal.class, refusal));
        };
        String url = ledger.transactionPath(id) + "?read=" + consistency;
        Request<List<StepRefusal>> request = new Request<>("GET", url, null, List.of(), Duration.ZERO, found, absent);
        return new Operation<>(request, Reads::first, null);
    }

    /** Returns the transaction in a response. Throws unless it is the requested one. */
    private static Transaction checkedTransaction(LedgerKey ledger, String id, Map<String, Object> json) {
        Transaction found = Records.fromJson(Transaction.class, json);
        boolean isOwn = ledger.is(found.ledger(), (String) json.get("ledger_name")) && id.equals(found.transactionId());
        check(isOwn && json.containsKey("steps"), "the page belongs to a different transaction");
        return found;
    }

    /** Reads a balance as of {@code at}, which is an {@link Instant}, or nanoseconds since 1970. */
    Operation<BalanceAt, Optional<BalanceAt>> getBalanceAt(BigInteger id, Object at) {
        String path = "/v1/accounts/" + Records.checkId("id", id) + "/balance?at=" + encoded(at)
                + "&read=" + consistency;
        Request<List<BalanceAt>> request = getIfPresent(path, json -> {
            check(idOf(json).equals(id), "the balance belongs to a different account");
            check(json.get("balance") != null, "the balance is missing");
            return Records.fromJson(BalanceAt.class, json);
        });
        return new Operation<>(request, Reads::first, null);
    }

    Operation<Account, List<Account>> lookupAccounts(List<BigInteger> ids) {
        String json = elements(ids);
        Part part = Batcher.isSmall(ids) ? new Part(Kind.ACCOUNT_LOOKUPS, List.copyOf(ids), json) : null;
        return new Operation<>(lookup("accounts", Account.class, ids, json), Function.identity(), part);
    }

    Operation<Transfer, List<Transfer>> lookupTransfers(List<BigInteger> ids) {
        return new Operation<>(lookup("transfers", Transfer.class, ids, elements(ids)), Function.identity(), null);
    }

    Operation<?, Page<Transfer>> accountTransfers(BigInteger id, Map<String, ?> filter) {
        checkNames(filter, STATEMENT_FILTERS);
        String path = "/v1/accounts/" + Records.checkId("id", id) + "/transfers";
        Predicate<Transfer> belongs = each -> id.equals(each.debitAccountId()) || id.equals(each.creditAccountId());
        return list(path, "transfers", Transfer.class, filter, belongs);
    }

    Operation<?, Page<Account>> queryAccounts(Map<String, ?> filter) {
        checkNames(filter, QUERY_FILTERS);
        return list("/v1/accounts", "accounts", Account.class, filter, each -> true);
    }

    Operation<?, Page<Transfer>> queryTransfers(Map<String, ?> filter) {
        checkNames(filter, QUERY_FILTERS);
        return list("/v1/transfers", "transfers", Transfer.class, filter, each -> true);
    }

    /** Returns the long poll for the change events of one ledger after {@code cursor}. */
    Operation<?, Events> events(LedgerKey ledger, String cursor, Map<String, ?> filter) {
        checkNames(filter, LEDGER_EVENT_FILTERS);
        Map<String, Object> query = new LinkedHashMap<>(filter);
        query.put("ledger", ledger.inUrl());
        return events(cursor, query);
    }

    /** Returns the long poll for the change events after {@code cursor}. */
    Operation<?, Events> events(String cursor, Map<String, ?> filter) {
        if (!isCursor(cursor)) {
            throw new InvalidRequest("cursor", "must be a cursor from a page or an event, or \"0-0\"");
        }
        checkNames(filter, EVENT_FILTERS);
        String path = "/v1/events?cursor=" + encoded(cursor);
        for (String name : new TreeSet<>(filter.keySet())) {
            path += "&" + name + "=" + encoded(filter.get(name));
        }
        return get(path + "&wait=" + POLL.toMillis() + "ms&read=" + consistency, POLL, json -> {
            Events events = Records.fromJson(Events.class, json);
            check(isCursor(events.cursor()), "the cursor is missing");
            for (Events.ChangeEvent event : events.events()) {
                check(isCursor(event.cursor()), "the cursor is missing");
            }
            return events;
        });
    }

    <R extends Record> Request<List<R>> lookup(String name, Class<R> type, List<BigInteger> ids, String elements) {
        String path = "/v1/" + name + "/lookup?read=" + consistency;
        Set<BigInteger> asked = new HashSet<>(ids);
        return new Request<>("POST", path, "{\"ids\":[" + elements + "]}", List.of(), json -> {
            for (Object record : (List<?>) json.get(name)) {
                check(asked.contains(idOf(record)), "the records belong to a different request");
            }
            return Records.listFromJson(type, json.get(name));
        });
    }

    /** Throws if the filter has an unknown name. A node doesn't repeat such a name if the filter has a reference. */
    private static void checkNames(Map<String, ?> filter, List<String> known) {
        for (String name : filter.keySet()) {
            if (!known.contains(name)) {
                throw new InvalidRequest(name, "is not a filter of this call; use " + String.join(", ", known));
            }
        }
    }

    /** Returns the id of a record in a response. Throws if the record has none. */
    private static BigInteger idOf(Object record) {
        return new BigInteger((String) ((Map<?, ?>) record).get("id"));
    }

    /** Checks the ids, and returns them as the elements of a JSON array, without the brackets. */
    private static String elements(List<BigInteger> ids) {
        Records.checkCount("ids", ids);
        return ids.stream().map(id -> "\"" + Records.checkId("ids", id) + "\"").collect(Collectors.joining(","));
    }

    private <R extends Record> Request<List<R>> record(String name, Class<R> type, BigInteger id) {
        return getIfPresent("/v1/" + name + "s/" + Records.checkId("id", id) + "?read=" + consistency, json -> {
            check(idOf(json.get(name)).equals(id), "the record belongs to a different request");
            // What became of a transfer is beside the record in the response.
            Map<Object, Object> record = new HashMap<>(json);
            record.putAll((Map<?, ?>) json.get(name));
            return Records.fromJson(type, record);
        });
    }

    /**
     * Checks a filter, and returns the operation that reads the first page of a list. {@code name} is the field that
     * holds a page's records. {@code belongs} tells whether a record can be in this list, which exposes a response to
     * another request.
     */
    private <R extends Record> Operation<?, Page<R>> list(
            String path, String name, Class<R> type, Map<String, ?> filter, Predicate<R> belongs) {
        return page(next -> next.startsWith(path + "?"), url(path, filter), name, type, belongs);
    }

    /** Checks a filter, and returns the path with the filter and the consistency as its query. */
    private String url(String path, Map<String, ?> filter) {
        Map<String, Object> query = new LinkedHashMap<>(filter);
        if (filter.containsKey("reference")) {
            Records.checkText("reference", filter.get("reference"));
        }
        Object limit = filter.get("limit");
        if (limit != null && !(limit instanceof Number && limit.toString().matches("\\d{1,18}"))) {
            throw new InvalidRequest("limit", "must be a whole number");
        }
        if (limit instanceof Number count && count.longValue() > Records.COUNT_MAX) {
            query.put("limit", Records.COUNT_MAX);
        }
        query.put("read", consistency);
        return query.entrySet().stream()
                .map(entry -> encoded(entry.getKey()) + "=" + encoded(entry.getValue()))
                .collect(Collectors.joining("&", path + "?", ""));
    }

    /** {@code isOwnLink} tells whether a link to the next page stays within the list. */
    private static <R extends Record> Operation<?, Page<R>> page(
            Predicate<String> isOwnLink, String url, String name, Class<R> type, Predicate<R> belongs) {
        return get(url, Duration.ZERO, json -> {
            String next = (String) json.get("next");
            check(next == null || isOwnLink.test(next), "the next page belongs to a different list");
            List<R> records = Records.listFromJson(type, json.get(name));
            check(records.stream().allMatch(belongs), "the records belong to a different list");
            Operation<?, Page<R>> nextPage = next == null ? null : page(isOwnLink, next, name, type, belongs);
            return new Page<>(records, nextPage);
        });
    }

    private static <T> Operation<T, T> get(String path, Duration poll, Function<Map<String, Object>, T> parse) {
        Request<List<T>> request = new Request<>("GET", path, null, List.of(), poll, parse.andThen(List::of), null);
        return new Operation<>(request, values -> values.get(0), null);
    }

    /** Returns a request whose result is a list of one record, or an empty list if the record doesn't exist. */
    private static <R> Request<List<R>> getIfPresent(String path, Function<Map<String, Object>, R> parse) {
        return new Request<>("GET", path, null, List.of(), Duration.ZERO, parse.andThen(List::of), json -> List.of());
    }

    private static <R> Optional<R> first(List<R> records) {
        return records.stream().findFirst();
    }

    private static boolean isCursor(String text) {
        return text != null && !text.isEmpty();
    }

    private static String encoded(Object value) {
        Object sent = value instanceof Instant time ? clamped(time) : value;
        return URLEncoder.encode(String.valueOf(sent), StandardCharsets.UTF_8);
    }

    private static Instant clamped(Instant time) {
        if (time.isBefore(Instant.EPOCH)) {
            return Instant.EPOCH;
        }
        return time.isAfter(LATEST) ? LATEST : time;
    }
}
