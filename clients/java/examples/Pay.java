// Tops up a wallet and pays for an order, in the ledger "eur" of Jangbu's README. It is safe to run again:
//
//     jangbu ledger apply eur.toml
//     java -cp jangbu.jar examples/Pay.java

import io.jangbu.Client;
import io.jangbu.Item;
import io.jangbu.Source;
import io.jangbu.Split;
import io.jangbu.StepResult;
import io.jangbu.Transactions;
import java.util.List;

class Pay {
    public static void main(String[] arguments) {
        try (Client client = Client.fromEnv()) {
            Transactions eur = client.ledger("eur");
            eur.pay("top-up-1", List.of(Item.of("", 50_00).from(Source.of("bank")).to("wallet:alice")));

            Split fee = Split.share("fees", "fee", "10/100");
            Item meal = Item.of("food", 12_00).from(Source.of("wallet:alice")).to("restaurant:luigi").withSplits(fee);
            StepResult paid = eur.pay("order:17", List.of(meal));
            System.out.println(paid.status() + " " + eur.account("wallet:alice").balance());
        }
    }
}
