// Opens two accounts and pays from one to the other. The arguments are the listen.api of each node:
//
//     java -cp jangbu.jar examples/Pay.java HOST:PORT…
//
// Its credentials: JANGBU_CA, and JANGBU_TOKEN or JANGBU_CERT and JANGBU_KEY, as `jangbu dev env` sets them.

import io.jangbu.Account;
import io.jangbu.Client;
import io.jangbu.Transfer;
import java.math.BigInteger;
import java.nio.file.Path;

class Pay {
    public static void main(String[] nodes) {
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

            // Store the id with your order before you pay: whatever happens then, a retry with it never moves money
            // twice.
            BigInteger id = client.nextId();
            System.out.println(client.createTransfer(Transfer.builder(id)
                    .debitAccountId(payer)
                    .creditAccountId(payee)
                    .amount(50_000)
                    .ledger(700)
                    .code(1)
                    .build()));
        }
    }
}
