// This file must compile with each kind of module, without the types of Node.js.

import {
  ALL, type Account, Client, type Item, type NotAllowed, type Refused, type Statement, type Status, StepRefused,
  type StepResult, Steps, type Transactions,
} from "jangbu";

const client = new Client("seoul:7403", { onAttempt: ({ path }) => ({ status }) => console.log(path, status) });
const orders: Transactions = client.transactions(700);

export const account: Promise<Account | undefined> = client.getAccount(1n);
export const fare: Promise<bigint> = orders.void("A-17").then((result: StepResult) => result.amounts.fare);
export const causeOf = (error: unknown): string => (error instanceof StepRefused ? error.cause : "");

// The numeric types keep their ids, and fit where names do.
export const payeeOf = (item: Item): bigint | undefined => item.to;
export const pay = (item: Item) => client.ledger("eur").pay("A-18", [item, { ...item, to: "bank", kind: "fee" }]);

// @ts-expect-error A number is not an id.
client.getAccount(1);

const eur = client.ledger("eur");
export const goodwill = eur.refund("A-18", "case-4", ALL, { paidBy: "goodwill", includeLegs: true });
export const balance: Promise<bigint> = goodwill.then((result) => result.balances[0].balance);
export const ofName: Promise<Statement> = eur.statement("bank", { limit: 20 });
// @ts-expect-error An id may be unknown, and then has no statement.
export const ofId: Promise<Statement> = eur.statement(1n);

export const isHeld = (result: StepResult) => result.state === "held" && result.status === "created";
export const isDeclined = (error: StepRefused) => error.cause === "exceeds_credits";
export const statusOf = (error: Refused): Status => error.status;

// @ts-expect-error The state is `held`.
export const wrongState = (result: StepResult) => result.state === "hold";
// @ts-expect-error The status is `created`.
export const wrongStatus = (result: StepResult) => result.status === "ok";
// @ts-expect-error The cause is `exceeds_credits`.
export const wrongCause = (error: StepRefused) => error.cause === "insufficient_funds";
// @ts-expect-error The cause is `exceeds_credits`.
export const wrongStoredCause = (result: StepResult) => result.refusal?.cause === "insufficient_funds";
// @ts-expect-error The status is `exceeds_credits`.
export const wrongRefusal = (error: Refused) => error.status === "insufficient_funds";
// @ts-expect-error The reason is `ROLE_MISSING`.
export const wrongReason = (error: NotAllowed) => error.reason === "FORBIDDEN";
// @ts-expect-error The flag is `frozen`.
export const wrongFlag = (found: Account) => found.flags.includes("freeze");

// @ts-expect-error The setting is `clusterId`.
new Client("seoul:7403", { timeoutMs: 500, cluster: "a1" });
// @ts-expect-error The option is `timeout`.
eur.hold("A-19", [], { memo: "ride", expiresIn: 600 });
// @ts-expect-error Only a refund has `paidBy`.
eur.pay("A-19", [], { memo: "ride", paidBy: "goodwill" });
// @ts-expect-error The option `attempt` belongs to the group.
new Steps("eur").void("A-19", { memo: "ride", attempt: 2 });
// @ts-expect-error The filter is `minBalance`.
eur.accounts("wallet", { limit: 5, min: 0n });
