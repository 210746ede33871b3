// This file must compile with each kind of module, without the types of Node.js.

import { type Account, Client, type Item, StepRefused, type StepResult, type Transactions } from "jangbu";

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
