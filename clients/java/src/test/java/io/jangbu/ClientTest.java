package io.jangbu;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.jangbu.JangbuException.InvalidRequest;
import io.jangbu.JangbuException.OutcomeUnknown;
import io.jangbu.JangbuException.Overloaded;
import io.jangbu.JangbuException.Unavailable;
import java.io.IOException;
import java.lang.reflect.Method;
import java.math.BigInteger;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.logging.Logger;

/**
 * Tests what is particular to Java: futures, callbacks, interrupts and arguments. Each public method is a test, with a
 * client and a node of its own. Needs {@code java -ea}.
 */
final class ClientTest {
    private static final long PATIENCE_SECONDS = 10;

    private final BlockingQueue<HttpExchange> requests = new LinkedBlockingQueue<>();
    private final HttpServer node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    private final Client client;
    /** The context of a caller. Its initial value stands for what an agent has left in a pool's thread. */
    private final ThreadLocal<String> caller = ThreadLocal.withInitial(() -> "foreign");
    private volatile Attempt.Hook hook = attempt -> null;

    private ClientTest() throws IOException {
        node.createContext("/", requests::add);
        node.start();
        client = pinnedBuilder("http://127.0.0.1:" + node.getAddress().getPort())
                .connectionsMax(1)
                .timeout(Duration.ofMinutes(1))
                .attemptTimeout(Duration.ofMinutes(1))
                .context(caller::get, "none", this::enter)
                .onAttempt(attempt -> hook.onAttempt(attempt))
                .build();
    }

    public static void main(String[] arguments) throws Exception {
        System.setProperty("jdk.httpclient.enableAllMethodRetry", "true"); // the JDK reads it once
        for (Method method : ClientTest.class.getDeclaredMethods()) {
            if (method.getModifiers() == java.lang.reflect.Modifier.PUBLIC) {
                ClientTest test = new ClientTest();
                try {
                    method.invoke(test);
                } finally {
                    test.client.close();
                    test.node.stop(0);
                }
                System.out.println("ok " + method.getName());
            }
        }
    }

    public void aCallCancelledInTheQueueIsNeverSent() throws Exception {
        pay(1);
        CompletableFuture<Created> cancelled = pay(2);
        pay(3);
        assert cancelled.cancel(true) && cancelled.isCancelled();
        assert error(cancelled) instanceof Unavailable;
        respond(expect(1));
        expect(3);
    }

    public void aWriteCancelledAfterItWasSentIsUnknownAndFreesItsConnection() throws Exception {
        CompletableFuture<Created> cancelled = pay(1);
        expect(1);
        assert cancelled.cancel(true);
        assert error(cancelled) instanceof OutcomeUnknown unknown && unknown.ids().equals(List.of(BigInteger.ONE));
        pay(2);
        expect(2);
    }

    public void cancellingACallLeavesItsBatchToTheOthers() throws Exception {
        pay(1);
        CompletableFuture<Created> cancelled = pay(2);
        CompletableFuture<Created> neighbour = pay(3);
        respond(expect(1));
        HttpExchange batch = next();
        cancelled.cancel(true);
        respond(batch);
        assert error(cancelled) instanceof OutcomeUnknown;
        assert neighbour.get(PATIENCE_SECONDS, TimeUnit.SECONDS).id().intValue() == 3;
        assert !neighbour.cancel(true);
    }

    public void aFutureThatTheCallerCompletesEndsItsCall() throws Exception {
        pay(1);
        pay(2).completeExceptionally(new IllegalStateException());
        pay(3);
        respond(expect(1));
        expect(3);
    }

    public void blockedCallbacksAndABlockedCommonPoolDelayNoCall() throws Exception {
        Semaphore blocked = new Semaphore(0);
        CountDownLatch entered = new CountDownLatch(50);
        for (int thread = 0; thread < ForkJoinPool.getCommonPoolParallelism(); thread++) {
            ForkJoinPool.commonPool().execute(blocked::acquireUninterruptibly);
        }
        for (int id = 1; id <= 50; id++) {
            pay(id).thenRun(() -> {
                entered.countDown();
                blocked.acquireUninterruptibly();
            });
        }
        respond(expect(1));
        respond(next());
        assert entered.await(PATIENCE_SECONDS, TimeUnit.SECONDS);
        CompletableFuture<Created> later = pay(51);
        respond(expect(51));
        assert later.get(PATIENCE_SECONDS, TimeUnit.SECONDS).succeeded();
        blocked.release(Integer.MAX_VALUE);
    }

    public void aLongPollTakesNoConnectionFromPayments() throws Exception {
        client.async().events("0-0", Map.of());
        next();
        pay(1);
        expect(1);
    }

    public void pausingCallsHoldNoConnectionAndEndWithTheClient() throws Exception {
        List<CompletableFuture<Created>> pausing = new ArrayList<>();
        for (int id = 1; id <= 40; id++) {
            pausing.add(pay(id));
            overload(expect(id), 20_000);
        }
        pay(41);
        expect(41);
        client.close();
        for (CompletableFuture<Created> call : pausing) {
            assert error(call) instanceof OutcomeUnknown;
        }
    }

    public void aPausingBatchHoldsNoConnectionAndCancellingItFreesItsPlace() throws Exception {
        pay(1);
        List<CompletableFuture<Created>> pausing = new ArrayList<>(List.of(pay(2), pay(3)));
        respond(expect(1));
        HttpExchange first = next();
        pausing.addAll(List.of(pay(4), pay(5)));
        overload(first, 20_000);
        overload(next(), 20_000);
        pay(6);
        client.async().createTransfer(payment(7).flags("freezing").build());
        respond(expect(7));
        pausing.forEach(call -> call.cancel(true));
        expect(6);
    }

    public void aRetryWithoutAConnectionEndsWithItsLastFailure() throws Exception {
        var late = client.async().withTimeout(Duration.ofSeconds(2)).createTransfer(payment(1).build());
        pay(2);
        overload(expect(1), 20);
        HttpExchange other = expect(2);
        assert error(late) instanceof Overloaded overloaded && overloaded.retryAfter().toMillis() == 20;
        assert requests.isEmpty();
        respond(other);
        pay(3);
        expect(3);
    }

    public void pausingCallsCountTowardsTheQueue() throws Exception {
        String address = "http://127.0.0.1:" + node.getAddress().getPort();
        try (Client small = pinnedBuilder(address).queueMax(0).timeout(Duration.ofMinutes(1)).build()) {
            CompletableFuture<Created> pausing = small.async().createTransfer(payment(1).build());
            overload(expect(1), 20_000);
            AsyncClient hasty = small.async().withTimeout(Duration.ofMillis(50));
            double end = Threads.now() + PATIENCE_SECONDS * 1e3;
            while (!error(hasty.getTransfer(BigInteger.ONE)).getMessage().contains("queueMax")) {
                assert Threads.now() < end : "new calls are still sent";
            }
            assert !pausing.isDone();
        }
    }

    public void callsSentAgainSinglyTakeHalfOfTheConnectionsAlsoWhenTheyRetry() throws Exception {
        String address = "http://127.0.0.1:" + node.getAddress().getPort();
        try (Client two = pinnedBuilder(address).connectionsMax(2).batchesMax(1).build()) {
            for (int id = 1; id <= 4; id++) {
                two.async().createTransfer(payment(id).build());
            }
            respond(expect(1));
            refuse(next(), 403, Map.of("reason", "LEDGER_NOT_GRANTED", "done", "no"));
            overload(expect(2), 1);
            expect(3);
            assert requests.poll(300, TimeUnit.MILLISECONDS) == null : "a resent call took the last connection";
            two.async().createTransfer(payment(5).build());
            expect(5);
        }
    }

    public void closeEndsEachCallTruthfully() throws Exception {
        CompletableFuture<Created> sent = pay(1);
        CompletableFuture<Created> waiting = pay(2);
        expect(1);
        client.close();
        assert error(sent) instanceof OutcomeUnknown;
        assert error(waiting) instanceof Unavailable;
        assert error(pay(3)) instanceof Unavailable;
    }

    public void anInterruptedWriteIsUnknownAndKeepsTheInterrupt() throws Exception {
        CompletableFuture<Boolean> isKept = new CompletableFuture<>();
        Thread caller = new Thread(() -> {
            try {
                client.createTransfer(payment(1).build());
            } catch (OutcomeUnknown unknown) {
                isKept.complete(Thread.interrupted());
            }
        });
        caller.start();
        expect(1);
        caller.interrupt();
        assert isKept.get(PATIENCE_SECONDS, TimeUnit.SECONDS);
    }

    public void aWriteThatTheJdkResendsToADeadNodeIsUnknown() throws Exception {
        ServerSocket dying = new ServerSocket(0, 1, node.getAddress().getAddress());
        dying.setSoTimeout((int) PATIENCE_SECONDS * 1_000);
        try (Client other = pinnedBuilder("http://127.0.0.1:" + dying.getLocalPort()).build()) {
            CompletableFuture<Created> paid =
                    other.async().withTimeout(Duration.ofSeconds(2)).createTransfer(payment(1).build());
            try (Socket connection = dying.accept(); dying) {
                for (int read = 0; read != '}' && read != -1; ) {
                    read = connection.getInputStream().read();
                }
            }
            assert error(paid) instanceof OutcomeUnknown;
        }
    }

    public void callsAndCallbacksRecoverFromAFailedThreadStart() throws Exception {
        ThreadPoolExecutor pool = (ThreadPoolExecutor) Threads.POOL;
        ThreadFactory factory = pool.getThreadFactory();
        pool.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
        for (double end = Threads.now() + PATIENCE_SECONDS * 1e3; pool.getPoolSize() > 0; Thread.sleep(1)) {
            assert Threads.now() < end : "the idle threads don't end";
        }
        pool.setThreadFactory(task -> {
            throw new OutOfMemoryError("unable to create native thread");
        });
        CompletableFuture<Created> unsent = pay(1);
        pool.setThreadFactory(factory);
        pool.setKeepAliveTime(1, TimeUnit.MINUTES);
        assert error(unsent) instanceof Overloaded;
        pay(2);
        expect(2);
    }

    public void textFlagsAndWidthsAreCheckedBeforeQueueing() throws Exception {
        for (Map.Entry<String, Transfer.Builder> bad : List.of(
                Map.entry("memo", payment(1).memo("가".repeat(85) + "a")),
                Map.entry("memo", payment(1).memo("a\nb")),
                Map.entry("reference", payment(1).reference("r".repeat(65))),
                Map.entry("reference", payment(1).reference("\u2066")),
                Map.entry("flags", payment(1).flags("history")),
                Map.entry("code", payment(1).code(1 << 16)),
                Map.entry("ledger", payment(1).ledger(1L << 32)),
                Map.entry("user_data_64", payment(1).userData64(BigInteger.ONE.shiftLeft(64))),
                Map.entry("amount", payment(1).amount(-1)))) {
            Throwable error = error(client.async().createTransfer(bad.getValue().build()));
            assert error instanceof InvalidRequest invalid && invalid.field().equals(bad.getKey()) : error;
        }
        client.async().createTransfer(payment(2).memo("가".repeat(85)).reference("r".repeat(64)).code(65_535).build());
        expect(2);
    }

    public void badArgumentsAreRefusedAndNotSent() throws Exception {
        AsyncClient async = client.async();
        for (CompletableFuture<?> call : List.of(
                async.getAccount(null),
                async.getTransfer(BigInteger.valueOf(-1)),
                async.lookupAccounts(List.of(Transfer.ALL.add(BigInteger.ONE))),
                async.createTransfer(Transfer.builder(null).build()),
                async.queryTransfers(Map.of("limit", 1e9 + 0.5)))) {
            assert error(call) instanceof InvalidRequest;
        }
        assert requests.isEmpty();
        for (String address : List.of("pay_node_2:7403", "a b:1", "a", "a:0", "a:65536", "a:1/v1", "u@a:1", "ftp://a:1")) {
            assert error(CompletableFuture.runAsync(() -> Client.builder(address).build())) instanceof InvalidRequest;
        }
    }

    public void readEndpointsNeedASeparateToken() throws Exception {
        for (String readToken : new String[] {null, "", "w"}) {
            Client.Builder builder = Client.builder("a:1").readEndpoints("b:1").token("w").readToken(readToken);
            Throwable error = error(CompletableFuture.runAsync(builder::build));
            assert error instanceof InvalidRequest invalid && invalid.field().equals("readToken") : error;
        }
    }

    public void aMalformedClusterIdIsRefused() throws Exception {
        for (String id : List.of("unknown", "A1".repeat(16), "a1".repeat(16) + "\n")) {
            Throwable error = error(CompletableFuture.runAsync(() -> Client.builder("a:1").clusterId(id)));
            assert error instanceof InvalidRequest invalid && invalid.field().equals("clusterId") : error;
        }
    }

    public void theEnvironmentSetsTheClusterId() throws Exception {
        String id = "a1".repeat(16);
        String address = "http://127.0.0.1:" + node.getAddress().getPort();
        Map<String, String> environment = Map.of("JANGBU_HTTP_ENDPOINTS", address, "JANGBU_CLUSTER_ID", id);
        try (Client pinned = Client.builderFrom(environment).build()) {
            pinned.async().createTransfer(payment(1).build());
            String sent = expect(1).getRequestHeaders().getFirst("jangbu-cluster-id");
            assert id.equals(sent) : sent;
        }
    }

    public void aClientWithoutAClusterIdOnlyReads() throws Exception {
        String address = "http://127.0.0.1:" + node.getAddress().getPort();
        Map<String, String> environment = Map.of("JANGBU_HTTP_ENDPOINTS", address, "JANGBU_CLUSTER_ID", "");
        try (Client unpinned = Client.builderFrom(environment).build()) {
            Throwable error = error(unpinned.async().ledger("eur").open("bank"));
            assert error instanceof InvalidRequest invalid && invalid.field().equals("clusterId") : error;
            unpinned.async().getTransfer(BigInteger.ONE);
            assert !expect(1).getRequestHeaders().containsKey("jangbu-cluster-id");
        }
    }

    public void anErrorAboutACredentialFileOmitsItsPath() throws Exception {
        for (Path secret : List.of(Path.of("hunter2"), Path.of("hunter2".repeat(1000)))) {
            Map<String, Client.Builder> builders = Map.of(
                    "tokenFile", Client.builder("127.0.0.1:1").tokenFile(secret),
                    "readTokenFile", Client.builder("127.0.0.1:1").readTokenFile(secret),
                    "ca", Client.builder("127.0.0.1:1").ca(secret),
                    "certificate", Client.builder("127.0.0.1:1").certificate(secret, secret));
            for (String setting : builders.keySet()) {
                Throwable error = error(CompletableFuture.runAsync(() -> builders.get(setting).build()));
                assert error instanceof InvalidRequest invalid && invalid.field().equals(setting) : error;
                assert !error.getMessage().contains("hunter2") && error.getCause() == null : error;
            }
        }
    }

    public void onlyTheUncheckedAccountIdAcceptsAKeyThatIsNotInFormNfc() throws Exception {
        byte[] secret = new byte[16];
        String composed = "caf\u00e9";
        String decomposed = "cafe\u0301";
        Throwable error = error(CompletableFuture.runAsync(() -> AccountIds.accountId(secret, 978, decomposed)));
        assert error instanceof InvalidRequest && error.getMessage().contains("uncheckedAccountId") : error;
        BigInteger id = AccountIds.accountId(secret, 978, composed);
        assert AccountIds.uncheckedAccountId(secret, 978, composed).equals(id);
        assert !AccountIds.uncheckedAccountId(secret, 978, decomposed).equals(id);
    }

    public void aWriteCancelledDuringItsHandshakeHasDoneNothing() throws Exception {
        try (ServerSocket silent = new ServerSocket(0, 1, node.getAddress().getAddress());
                Client other = pinnedBuilder("https://127.0.0.1:" + silent.getLocalPort()).build()) {
            silent.setSoTimeout((int) PATIENCE_SECONDS * 1_000);
            CompletableFuture<Created> cancelled = other.async().createTransfer(payment(1).build());
            try (Socket connection = silent.accept()) {
                assert connection.getInputStream().read() != -1 : "the handshake hasn't begun";
                assert cancelled.cancel(true);
                assert error(cancelled) instanceof Unavailable;
            }
        }
    }

    public void aHoldStaysAHoldWithMoreFlagsAndInAChain() {
        Transfer.Builder hold = Transfer.hold(BigInteger.TEN, BigInteger.ONE, BigInteger.TWO, 5, 700, 1, 60);
        List<Transfer> chain = Transfer.chain(hold.flags("balancing_debit").build(), payment(1).build());
        assert chain.get(0).equals(hold.flags("linked").build()) && chain.get(0).has("pending");
        assert chain.get(1).flags().isEmpty();
    }

    public void aRecordTurnsIntoTheJsonOfTheHttpApi() {
        Object json = Json.parse("""
                {"id": "2174683928563056537359618948456919184", "amount": "0", "ledger": 700, "code": 1,
                 "flags": ["pending"], "timeout": 60, "timestamp": "1769871600000000001", "balance_after": "-5",
                 "pending": {"state": "posted", "by": "8"},
                 "refunds": [{"id": "9", "ledger": 700, "code": 1, "flags": [], "timeout": 0, "user_data_32": 7,
                              "refunds": []}],
                 "user_data_32": 0}""");
        String written = Json.write(Records.fromJson(Transfer.class, json).toJson());
        assert Json.parse(written).equals(json) : written;
    }

    public void aTransferTakesItsEffectiveTimeAsAnInstant() {
        Transfer transfer = payment(1).effectiveAt(Instant.parse("2026-01-31T15:00:00Z")).build();
        assert Records.toRequest(transfer).get("effective_at").equals("1769871600000000000");
    }

    public void laterOptionsKeepTheEarlierConditions() {
        StepOptions minimum = new StepOptions().conditions(Condition.minBalance(BigInteger.ONE, -5));
        StepOptions cap = new StepOptions().conditions(Condition.maxDebits(BigInteger.TWO, 9));
        Step step = new Steps(700).with(minimum).with(cap).with(new StepOptions().memo("m")).captureAll("a");
        assert step.body.get("conditions").equals(List.of(
                Map.of("account_id", "1", "min_balance", "-5"), Map.of("account_id", "2", "max_debits", "9")));

        StepOptions both = minimum.conditions(Condition.maxDebits(BigInteger.TWO, 9));
        assert new Steps(700).with(both).captureAll("a").body.get("conditions").equals(step.body.get("conditions"));
    }

    public void aStepPassesItsNamesOn() throws Exception {
        Item item = Item.of("", 5)
                .to("wallet:alice")
                .withKind("top_up")
                .from(Source.upToBalance("bank").withMax(3), Source.of(BigInteger.ONE))
                .withSplits(Split.rest("fees", "fee"));
        StepOptions options = new StepOptions().conditions(Condition.minBalance("bank", -5));
        Step step = new Steps("eur").with(options).pay("a", List.of(item));
        String expected = """
                {"ledger_name": "eur", "transaction_id": "a", "step": "pay",
                 "conditions": [{"account_id": "bank", "min_balance": "-5"}],
                 "items": [{"amount": "5", "kind": "top_up", "to": "wallet:alice",
                   "sources": [{"account_id": "bank", "max": "3", "up_to_balance": true}, {"account_id": "1"}],
                   "splits": [{"account_id": "fees", "kind": "fee", "rest": true}]}]}""";
        assert Json.parse(Json.write(step.toElement())).equals(Json.parse(expected)) : step.toElement();
        assert item.to(BigInteger.TWO).toJson("item").get("to").equals("2");

        CompletableFuture<StepResult> paid = client.async().ledger("eur").pay("a", List.of(item));
        answer("PUT /v1/ledgers/eur/transactions/a", """
                {"ledger": 978, "ledger_name": "eur", "transaction_id": "a", "step": "pay", "status": "created",
                 "booked": true}""");
        assert paid.get(PATIENCE_SECONDS, TimeUnit.SECONDS).ledger() == 978;
    }

    public void ledgersAndAccountsAreReadAndOpenedByName() throws Exception {
        CompletableFuture<List<Declaration>> ledgers = client.async().ledgers();
        answer("GET /v1/ledgers", """
                {"ledgers": [{"name": "eur", "number": 978}]}""");
        assert ledgers.get(PATIENCE_SECONDS, TimeUnit.SECONDS).get(0).number() == 978;

        CompletableFuture<Created> opened = client.async().ledger(978).open("bank");
        answer("PUT /v1/ledgers/978/accounts/bank", """
                {"id": "9", "status": "exists"}""");
        assert opened.get(PATIENCE_SECONDS, TimeUnit.SECONDS).id().intValue() == 9;

        CompletableFuture<Account> account = client.async().ledger("eur").account("bank");
        answer("GET /v1/ledgers/eur/accounts/bank", """
                {"account": {"id": "9", "ledger": 978, "ledger_name": "eur", "name": "bank"}}""");
        assert account.get(PATIENCE_SECONDS, TimeUnit.SECONDS).id().intValue() == 9;
    }

    public void onlyARefundNamesItsPayer() throws Exception {
        StepOptions goodwill = new StepOptions().paidBy("goodwill");
        assert new Steps("eur").with(goodwill).refundAll("a", "b").body.get("paid_by").equals("goodwill");
        StepOptions numeric = new StepOptions().paidBy(BigInteger.TEN);
        assert new Steps(978).with(numeric).refundAll("a", "b").body.get("paid_by").equals("10");
        Throwable error = error(client.async().ledger("eur").with(goodwill).captureAll("a"));
        assert error instanceof InvalidRequest invalid && invalid.field().equals("paid_by") : error;
    }

    public void resultsHaveTheirBalancesAndTransactionsTheirRefusal() {
        StepResult result = Records.fromJson(StepResult.class, Json.parse("""
                {"balances": [{"account_name": "goodwill", "balance": "-7"}]}"""));
        assert result.balances().get(0).balance().intValue() == -7;
        Transaction voided = Records.fromJson(Transaction.class, Json.parse("""
                {"state": "voided", "refusal": {"cause": "exceeds_credits"}}"""));
        assert voided.refusal().cause().equals("exceeds_credits");
    }

    public void aStatementHasSignedAmountsAndIsReadPageByPage() throws Exception {
        AsyncTransactions eur = client.async().ledger("eur");
        CompletableFuture<Statement> first = eur.statement("fees", Map.of("limit", 1));
        String query = answer("GET /v1/ledgers/eur/accounts/fees/statement", """
                {"lines": [{"amount": "-7", "by_kind": [{"kind": "food", "amount": "-7"}], "balance_after": "-2"}],
                 "next_until": "41"}""");
        assert query.startsWith("limit=1&") : query;
        Statement page = first.get(PATIENCE_SECONDS, TimeUnit.SECONDS);
        Line line = page.lines().get(0);
        assert line.amount().intValue() == -7 && line.byKind().get(0).amount().intValue() == -7 : line;
        assert line.balanceAfter().intValue() == -2 : line;

        var last = eur.statement(BigInteger.TEN, Map.of("until", page.nextUntil()));
        query = answer("GET /v1/ledgers/eur/accounts/10/statement", """
                {"lines": []}""");
        assert query.startsWith("until=41&") : query;
        assert last.get(PATIENCE_SECONDS, TimeUnit.SECONDS).orElseThrow().nextUntil() == 0;
    }

    public void accountsOfAKindHaveZeroAsABoundAndSpanPages() throws Exception {
        AsyncTransactions eur = client.async().ledger("eur");
        CompletableFuture<Page<Account>> first = eur.accounts("wallet", Map.of("max_balance", 0));
        String query = answer("GET /v1/ledgers/eur/accounts", """
                {"accounts": [], "next": "/v1/ledgers/978/accounts?kind=wallet&since=7"}""");
        assert query.startsWith("kind=wallet&max_balance=0&") : query;
        CompletableFuture<Page<Account>> second = client.async().next(first.get(PATIENCE_SECONDS, TimeUnit.SECONDS));
        answer("GET /v1/ledgers/978/accounts", """
                {"accounts": [{"id": "9", "ledger": 978, "ledger_name": "eur"}]}""");
        Page<Account> last = second.get(PATIENCE_SECONDS, TimeUnit.SECONDS);
        assert last.records().get(0).id().intValue() == 9 && !last.hasNext();
    }

    public void aHandleFollowsOnlyTheEventsOfItsLedger() throws Exception {
        AsyncTransactions eur = client.async().ledger("eur");
        CompletableFuture<Events> events = eur.events("0-0", Map.of());
        String query = answer("GET /v1/events", """
                {"events": [], "cursor": "5-0"}""");
        assert query.startsWith("cursor=0-0&ledger=eur&") : query;
        assert events.get(PATIENCE_SECONDS, TimeUnit.SECONDS).cursor().equals("5-0");
        assert error(eur.events("0-0", Map.of("ledger", 700))) instanceof InvalidRequest;
    }

    public void aNamedWriteCancelledAfterItWasSentIsUnknown() throws Exception {
        AsyncTransactions eur = client.async().ledger("eur");
        CompletableFuture<StepResult> step = eur.captureAll("a");
        next();
        assert step.cancel(true);
        assert error(step) instanceof OutcomeUnknown unknown && unknown.transactionId().equals("a");
        CompletableFuture<Created> opened = eur.open("bank");
        next();
        assert opened.cancel(true);
        assert error(opened) instanceof OutcomeUnknown;
    }

    public void aNameThatIsMissingNumericOrUnsafeInAPathIsRefused() throws Exception {
        List<Consumer<String>> uses = List.of(
                name -> client.ledger(name),
                name -> client.ledger("eur").account(name),
                name -> client.ledger("eur").open(name),
                name -> client.ledger("eur").statement(name, Map.of()),
                name -> client.ledger("eur").accounts(name, Map.of()),
                name -> new StepOptions().paidBy(name),
                name -> Item.of("", 5).to(name),
                name -> Item.of("", 5).withKind(name),
                name -> Source.of(name),
                name -> Split.rest("fees", name),
                name -> Condition.maxDebits(name, 5));
        for (String name : new String[] {null, "", "7", "..", "a/../b", "a?b", "wallet:%2F", "wallet:é"}) {
            for (Consumer<String> use : uses) {
                assert error(CompletableFuture.runAsync(() -> use.accept(name))) instanceof InvalidRequest : name;
            }
        }
        Source both = new Source(BigInteger.ONE, null, false, "bank");
        List<Item> items = List.of(Item.of("", 5).from(both));
        assert error(client.async().ledger("eur").pay("a", items)) instanceof InvalidRequest;
        assert requests.isEmpty();
    }

    public void aMalformedOrMisplacedConditionIsRefusedByName() throws Exception {
        BigInteger one = BigInteger.ONE;
        Map<String, Condition> conditions = Map.of(
                "account_id", Condition.maxCredits((BigInteger) null, 5),
                "min_balance", Condition.minBalance(one, one.shiftLeft(128).negate()),
                "max_debits", Condition.maxDebits(one, -1),
                "unchanged.debits_pending", Condition.unchanged(Account.builder(one).build()));
        for (String field : conditions.keySet()) {
            Runnable setCondition = () -> new StepOptions().conditions(conditions.get(field));
            Throwable error = error(CompletableFuture.runAsync(setCondition));
            assert error.getMessage().contains("conditions[0]." + field) : error;
        }
        StepOptions options = new StepOptions().conditions(Condition.maxDebits(one, 5));
        Throwable error = error(client.async().together(List.of(new Steps(700).captureAll("a")), options));
        assert error.getMessage().contains("conditions: applies to individual steps") : error;
    }

    public void aFilterOrOptionThatDoesNotApplyIsRefusedByName() throws Exception {
        AsyncClient async = client.async();
        AsyncTransactions orders = async.transactions(700);
        StepOptions cap = new StepOptions().conditions(Condition.maxDebits(BigInteger.ONE, 5));
        Map<String, CompletableFuture<?>> calls = Map.of(
                "timeout", async.queryTransfers(Map.of("reference", "a", "timeout", "5s")),
                "open", async.queryAccounts(Map.of("open", true)),
                "ledger", async.accountTransfers(BigInteger.ONE, Map.of("ledger", 700)),
                "since", async.events("0-0", Map.of("since", 1)),
                "effective_at", orders.with(new StepOptions().effectiveAt(Instant.now())).hold("a", List.of(), 0),
                "conditions", orders.with(cap).voidHold("a"));
        for (String name : calls.keySet()) {
            assert error(calls.get(name)) instanceof InvalidRequest invalid && invalid.field().equals(name) : name;
        }
        assert requests.isEmpty();
    }

    public void aRefusalHasItsStatusAndItsAdviceOnce() {
        String rules = "the ledger refused the request: ", status = "exceeds_refundable_amount";
        String message = JangbuException.Refused.reported(status, rules + status + "; see `refunded`").getMessage();
        assert message.matches("[^:]+: [a-z ]+; the amount exceeds[^;]+") : message;
        message = JangbuException.Refused.reported("exceeds_credits", rules + "exceeds_credits").getMessage();
        assert message.matches("[^:]+: [a-z ]+; .*a new limit.*") : message;
    }

    public void aPartlyRefusedListSaysThatTheOthersAreInTheLedger() throws Exception {
        var result = Writes.createTransfers(List.of(payment(1).build(), payment(2).build())).result();
        for (String status : List.of("created", "exists", "linked_event_failed")) {
            Created first = new Created(BigInteger.ONE, status, 0, null);
            List<Created> results = List.of(first, new Created(BigInteger.TWO, "exceeds_credits", 0, null));
            Throwable error = error(CompletableFuture.completedFuture(results).thenApply(result));
            assert error.getMessage().contains("are in the ledger") == first.succeeded() : error;
        }
    }

    public void theHookHasItsCallersContextAfterTheQueueAndInARetryButNotInABatch() throws Exception {
        hook = this::nameCaller;
        payAs("a", 1);
        payAs("b", 2);
        payAs("c", 3);
        respond(expectCaller("a /v1/transfers/1 1"));
        HttpExchange batch = expectCaller("none /v1/transfers 1");
        payAs("d", 4);
        respond(batch);
        overload(expectCaller("d /v1/transfers/4 1"), 10);
        expectCaller("d /v1/transfers/4 2");
    }

    public void aCallFromACallbackHasTheContextOfTheFirstCall() throws Exception {
        hook = this::nameCaller;
        payAs("a", 1).thenRun(() -> pay(2));
        respond(expect(1));
        expectCaller("a /v1/transfers/2 1");
    }

    public void eachAttemptEndsOnceWithItsStatusOrItsError() throws Exception {
        BlockingQueue<String> ends = new LinkedBlockingQueue<>();
        hook = attempt -> (status, error) -> ends.add(status + " " + (error != null));
        CompletableFuture<Created> cancelled = pay(1);
        overload(expect(1), 10);
        expect(1);
        cancelled.cancel(true);
        CompletableFuture<Created> paid = pay(2);
        respond(expect(2));
        paid.get(PATIENCE_SECONDS, TimeUnit.SECONDS);
        assert List.copyOf(ends).equals(List.of("429 false", "0 true", "200 false")) : ends;
    }

    public void aFaultyHookOnlyLosesItsHeaders() throws Exception {
        BlockingQueue<String> warnings = new LinkedBlockingQueue<>();
        Logger logger = Logger.getLogger("io.jangbu");
        logger.setFilter(warning -> {
            warnings.add(warning.getThrown().toString());
            return false;
        });
        Map<String, String> faults = Map.of(
                "throw", "secret",
                "baggage", "secret\r\nHost: a",
                "two words", "secret",
                "Authorization", "secret",
                "content-length", "secret",
                "JANGBU-CLUSTER-ID", "secret",
                "large", "secret".repeat(2000));
        for (String name : faults.keySet()) {
            hook = attempt -> {
                nameCaller(attempt);
                attempt.headers().put(name, faults.get(name));
                if (name.equals("throw")) {
                    throw new IllegalStateException(name);
                }
                return (status, error) -> {
                    throw new NoClassDefFoundError("at the end");
                };
            };
            CompletableFuture<Created> paid = pay(1);
            respond(expectCaller("null"));
            assert paid.get(PATIENCE_SECONDS, TimeUnit.SECONDS).succeeded();
            assert warnings.toString().contains(name) && !warnings.toString().contains("secret") : warnings;
        }
        logger.setFilter(null);
    }

    private Attempt.OnEnd nameCaller(Attempt attempt) {
        attempt.headers().put("caller", caller.get() + " " + attempt.path() + " " + attempt.number());
        return null;
    }

    private AutoCloseable enter(String context) {
        caller.set(context);
        return caller::remove;
    }

    private CompletableFuture<Created> payAs(String context, int id) {
        caller.set(context);
        return pay(id);
    }

    /** Returns the next request, which must have this header from {@link #nameCaller}. */
    private HttpExchange expectCaller(String expected) throws InterruptedException {
        HttpExchange request = next();
        String found = String.valueOf(request.getRequestHeaders().getFirst("caller"));
        assert found.equals(expected) : found;
        return request;
    }

    private static Client.Builder pinnedBuilder(String address) {
        return Client.builder(address).clusterId("a1".repeat(16));
    }

    private static Transfer.Builder payment(int id) {
        return Transfer.builder(BigInteger.valueOf(id)).amount(1);
    }

    private CompletableFuture<Created> pay(int id) {
        return client.async().createTransfer(payment(id).build());
    }

    private HttpExchange next() throws InterruptedException {
        HttpExchange request = requests.poll(PATIENCE_SECONDS, TimeUnit.SECONDS);
        assert request != null : "no request came";
        return request;
    }

    /** The next request, which must be this transfer alone. */
    private HttpExchange expect(int id) throws InterruptedException {
        HttpExchange request = next();
        assert request.getRequestURI().getPath().equals("/v1/transfers/" + id) : request.getRequestURI();
        return request;
    }

    /** Responds with the JSON to the next request, which must have this method and path. Returns the query. */
    private String answer(String methodAndPath, String json) throws Exception {
        HttpExchange request = next();
        String found = request.getRequestMethod() + " " + request.getRequestURI().getPath();
        assert found.equals(methodAndPath) : found;
        request.getRequestBody().readAllBytes();
        request.sendResponseHeaders(200, json.getBytes().length);
        request.getResponseBody().write(json.getBytes());
        request.close();
        return request.getRequestURI().getQuery();
    }

    /** Responds that all transfers of the request were created. */
    private static void respond(HttpExchange request) throws IOException {
        Map<?, ?> body = (Map<?, ?>) Json.parse(new String(request.getRequestBody().readAllBytes()));
        List<Object> results = new ArrayList<>();
        if (body.get("transfers") instanceof List<?> transfers) {
            transfers.forEach(each -> results.add(Map.of("id", ((Map<?, ?>) each).get("id"), "status", "created")));
        }
        byte[] response = withId(request, Map.of("status", "created", "results", results));
        request.sendResponseHeaders(200, response.length);
        request.getResponseBody().write(response);
        request.close();
    }

    /** Returns the body of a response, which names the id in the request's path. */
    private static byte[] withId(HttpExchange request, Map<String, ?> fields) {
        Map<String, Object> body = new HashMap<>(fields);
        String[] parts = request.getRequestURI().getPath().split("/");
        if (parts.length > 3 && !parts[3].equals("lookup")) {
            body.put("id", parts[3]);
        }
        return Json.write(body).getBytes();
    }

    private static void overload(HttpExchange request, int retryAfterMs) throws IOException {
        refuse(request, 429, Map.of("reason", "OVERLOADED", "done", "no", "retry_after_ms", retryAfterMs));
    }

    private static void refuse(HttpExchange request, int status, Map<String, ?> fields) throws IOException {
        request.getRequestBody().readAllBytes();
        byte[] problem = withId(request, fields);
        request.getResponseHeaders().set("Content-Type", "application/problem+json");
        request.sendResponseHeaders(status, problem.length);
        request.getResponseBody().write(problem);
        request.close();
    }

    /** The cause of a future's failure or cancellation. */
    private static Throwable error(CompletableFuture<?> future) throws Exception {
        try {
            throw new AssertionError("it succeeded: " + future.get(PATIENCE_SECONDS, TimeUnit.SECONDS));
        } catch (ExecutionException | CancellationException failure) {
            Throwable cause = failure.getCause();
            return cause instanceof CancellationException ? cause.getCause() : cause; // wrapped from Java 23 on
        }
    }
}
