// Opens two accounts and pays from one to the other:
//
//     java -cp jangbu.jar examples/Pay.java
//
// Its cluster: JANGBU_HTTP_ENDPOINTS, the listen.api of each node, separated by commas.
// Its credentials: JANGBU_CA, and JANGBU_TOKEN or JANGBU_CERT and JANGBU_KEY, as `jangbu dev env` sets them.

import io.jangbu.Account;
import io.jangbu.Client;
import io.jangbu.Item;
import io.jangbu.Source;
import io.jangbu.StepResult;
import java.math.BigInteger;
import java.nio.file.Path;
import java.util.List;

class Pay {
    public static void main(String[] arguments) {
        String[] nodes = System.getenv("JANGBU_HTTP_ENDPOINTS").split(",");
        Client.Builder settings = Client.builder(nodes);
        if (System.getenv("JANGBU_CA") != null) {
            settings.ca(Path.of(System.getenv("JANGBU_CA")));
        }
        if (System.getenv("JANGBU_CERT") != null) {
            settings.certificate(Path.of(System.getenv("JANGBU_CERT")), Path.of(System.getenv("JANGBU_KEY")));
        }
        try (Client client = settings.token(System.getenv("JANGBU_TOKEN")).build()) {
            BigInteger payer = BigInteger.ONE;
            BigInteger payee = BigInteger.TWO;
            client.createAccount(Account.builder(payer).ledger(700).code(1).build());
            client.createAccount(Account.builder(payee).ledger(700).code(1).build());

            // In an application, this is the order's number. A retry with the same number never moves money twice.
            String order = "order-" + client.nextId();
            Item goods = Item.of("goods", 50_000).withCode(1).from(Source.of(payer)).to(payee);
            StepResult paid = client.transactions(700).pay(order, List.of(goods));
            System.out.println(order + " " + paid.status() + " " + paid.amounts());
        }
    }
}
