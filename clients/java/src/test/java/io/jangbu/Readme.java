package io.jangbu;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * Runs the Java blocks of a page as one program, followed by the calls that the page only mentions. The program needs
 * the variables that {@code jangbu dev env} sets, and the ledger {@code eur}. Arguments: PAGE CLASSPATH
 */
final class Readme {
    private static final String PROGRAM = """
            import io.jangbu.*;
            import java.math.*;
            import java.nio.file.*;
            import java.time.*;
            import java.util.*;
            import java.util.concurrent.*;
            import java.util.function.*;

            class Blocks {
                /** The page on single transfers uses these numeric accounts. */
                static final BigInteger payer = openAccount(), payee = openAccount(), platform = openAccount();

                static BigInteger openAccount() {
                    try (Client opener = Client.fromEnv()) {
                        return opener.createAccount(Account.builder(opener.nextId()).ledger(700).code(1).build()).id();
                    }
                }

                public static void main(String[] arguments) {
                    %s

                    String first = "order:42", second = "order:43";
                    Item cup = Item.of("food", 400).from(Source.upToBalance("wallet:jae")).to("restaurant:mina");
                    Account account = eur.account("wallet:jae");
                    BigInteger wallet = account.id();
                    try {
                        StepOptions tooHigh = new StepOptions().conditions(Condition.minBalance("wallet:jae", 3301));
                        eur.with(tooHigh).hold(first, List.of(cup), 60);
                        throw new AssertionError("the condition was ignored");
                    } catch (JangbuException.StepRefused refused) {
                        StepOptions next = new StepOptions().attempt(refused.nextAttempt());
                        eur.with(next.conditions(Condition.unchanged(account))).hold(first, List.of(cup), 60);
                    }
                    Steps steps = new Steps("eur");
                    client.together(List.of(steps.voidHold(first), steps.hold(second, List.of(cup), 60)));

                    StepOptions asGoodwill = new StepOptions().paidBy("goodwill").includeLegs();
                    assert !eur.with(asGoodwill).refundAll("order:41", "case-5").balances().isEmpty();
                    List<Account> funded = eur.accounts("wallet", Map.of("min_balance", 50_00)).toList();
                    assert funded.stream().map(Account::name).anyMatch("wallet:jae"::equals);
                    assert eur.statement(payer, Map.of()).isEmpty();

                    assert account.toJson().get("id").equals(wallet.toString());
                    assert client.getBalanceAt(wallet, Instant.parse("2020-01-01T00:00:00Z")).isEmpty();
                    assert client.accountTransfers(wallet, Map.of("open", true, "side", "debit")).iterator().hasNext();
                    assert client.accountTransfers(wallet, Map.of("posted_only", true)).iterator().hasNext();
                    assert client.queryTransfers(Map.of("reference", "A-17", "ledger", 700)).iterator().hasNext();
                    assert !eur.events("0-0", Map.of()).iterator().next().cursor().isEmpty();

                    AsyncClient async = client.async().withTimeout(Duration.ofSeconds(5));
                    async.ledger("eur").captureAll(second).thenCompose(result -> async.getAccount(payee)).join();
                }
            }
            """;

    public static void main(String[] arguments) throws Exception {
        String blocks = Pattern.compile("(?ms)^```java\n(.*?)^```")
                .matcher(Files.readString(Path.of(arguments[0])))
                .results()
                .map(block -> block.group(1))
                .collect(Collectors.joining());
        Path source = Files.writeString(Files.createTempFile("Blocks", ".java"), PROGRAM.formatted(blocks));
        source.toFile().deleteOnExit();
        List<String> command = List.of("java", "-ea", "-cp", arguments[1], source.toString());
        System.exit(new ProcessBuilder(command).inheritIO().start().waitFor());
    }

    private Readme() {}
}
