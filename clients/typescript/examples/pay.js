// Tops up a wallet and pays for an order, in a declared ledger. It is safe to run again:
//
//     eval "$(jangbu dev env)"
//     jangbu ledger apply clients/rust/examples/eur.toml
//     node clients/typescript/examples/pay.js
import { Client } from "jangbu";

const client = Client.fromEnv();
const eur = client.ledger("eur");
await eur.pay("top-up-1", [{ amount: 50_00n, sources: [{ accountId: "bank" }], to: "wallet:alice" }]);

const splits = [{ accountId: "fees", kind: "fee", share: "10/100" }];
const sources = [{ accountId: "wallet:alice" }];
const paid = await eur.pay("order:17", [{ name: "food", amount: 12_00n, sources, to: "restaurant:luigi", splits }]);
const wallet = await eur.account("wallet:alice");
console.log(`${paid.status} ${wallet.balance}`);
client.close();
