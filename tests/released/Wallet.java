// A wallet application in Java, written from the released documents. See README.md before you change it.

import io.jangbu.*;
import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.List;

public class Wallet {
    private static final int LEDGER = 803;
    private static final byte[] SECRET = "0123456789abcdef".getBytes(StandardCharsets.UTF_8);

    public static void main(String[] arguments) {
        Client client = Client.builder(System.getenv("JANGBU_HTTP_ENDPOINTS").split(","))
                .ca(Path.of(System.getenv("JANGBU_CA")))
                .certificate(Path.of(System.getenv("JANGBU_CERT")), Path.of(System.getenv("JANGBU_KEY")))
                .build();

        BigInteger bank = AccountIds.accountId(SECRET, LEDGER, "bank");
        BigInteger shop = AccountIds.accountId(SECRET, LEDGER, "shop");
        BigInteger fees = AccountIds.accountId(SECRET, LEDGER, "fees");
        BigInteger wallet = AccountIds.accountId(SECRET, LEDGER, "wallet");
        expect("the wallet's id", wallet.toString(), "251984394221330859814861022348967025355");
        for (BigInteger account : List.of(bank, shop, fees)) {
            client.createAccount(Account.builder(account).ledger(LEDGER).code(1).build());
        }
        client.createAccount(
                Account.builder(wallet).ledger(LEDGER).code(2).flags("debits_must_not_exceed_credits").build());

        Transactions orders = client.transactions(LEDGER);
        Item topUp = Item.of("top-up", 5000).withCode(1).from(Source.of(bank)).to(wallet);
        orders.pay("deposit:1", List.of(topUp));
        expect("the retried top-up", orders.pay("deposit:1", List.of(topUp)).status(), "exists");

        Item goods = Item.of("goods", 2000).withCode(2).from(Source.of(wallet)).to(shop);
        expect("the hold", orders.hold("order:1", List.of(goods), 3600).state(), "held");
        orders.capture("order:1", List.of(Item.of("goods", 1800).withSplits(Split.share(fees, 3, "10/100"))));
        orders.refund("order:1", "case-4", List.of(Item.of("goods", 500)));

        try {
            orders.pay("order:2", List.of(Item.of("goods", 4000).withCode(2).from(Source.of(wallet)).to(shop)));
            throw new IllegalStateException("the wallet was overdrawn");
        } catch (JangbuException.StepRefused refusal) {
            expect("the refusal's cause", refusal.cause(), "exceeds_credits");
        }

        expect("the wallet's balance", client.getAccount(wallet).orElseThrow().balance().intValue(), 3700);
        expect("the fees' balance", client.getAccount(fees).orElseThrow().balance().intValue(), 130);
        client.close();
    }

    private static void expect(String what, Object actual, Object expected) {
        if (!expected.equals(actual)) {
            throw new IllegalStateException(what + ": expected " + expected + ", got " + actual);
        }
    }
}
