// The types by which a call describes its request to the queue, and gets its outcome.

import type { CallOptions } from "./options.ts";

/** An HTTP request whose result is a `Value`. */
export interface Request<Value = unknown> {
  method: "GET" | "PUT" | "POST";
  /** The path includes the query. */
  path: string;
  body?: object;
  /** How long the node may wait for change events before it responds. Only a long poll has this time. */
  waitMs?: number;
  /** The transaction that the path names. */
  transactionId?: string;
  /** Whether the request books a single step. */
  isStep?: boolean;
  /** Whether the request books a group of linked steps. */
  isGroup?: boolean;
  /** Whether the request opens a named account, whose id only the response has. */
  isOpening?: boolean;
  /** Returns the result in a response that `fromJson` has converted. Throws if the response doesn't fit the request. */
  parse: (response: unknown) => Value;
}

/** A result or an error. `status` is the HTTP status, which only a final error has. */
export type Outcome<Value = unknown> =
  | { value: Value; error?: undefined; status?: undefined }
  | { value?: undefined; error: Error; status?: number };

/** A call's `share` returns this value if the call must be sent again, in a request of its own. */
export const SEND_ALONE = Symbol("send alone");

/** One call's part of the result of a batch. */
export type Share<Value> = Outcome<Value> | typeof SEND_ALONE;

/** A kind of batch. Calls can share a request if they name the same object, or kinds that have a rank. */
export interface BatchKind<Event = unknown, Result = unknown> {
  /** The most events of a batch. */
  eventsMax: number;
  /** The position of the calls in a mixed request, from 1. Calls without a rank never join such a request. */
  rank?: number;
  /** Returns the request of a batch. */
  request(events: Event[]): Request<Result>;
}

/** Describes how a call joins a batch. */
export interface Batching<Value = unknown, Event = unknown, Result = unknown> {
  kind: BatchKind<Event, Result>;
  /** The events that the call adds to a batch. */
  events: Event[];
  /** Picks the call's outcome from the batch's result. `offset` is the position of the call's first event. */
  share(result: Result, offset: number): Share<Value>;
}

/** A call that is about to be queued. */
export interface NewCall<Value = unknown, Event = unknown, Result = unknown> {
  /** The request that the call sends if it is alone. */
  request: Request<Value>;
  /** The ids that a write creates. */
  ids?: bigint[];
  /** Whether the call captures, posts or voids a hold, or has a control transfer such as a freeze. */
  isUrgent?: boolean;
  /** A call without this property is always sent alone. */
  batching?: Batching<Value, Event, Result>;
}

/** Queues a call in the client, and refuses options that it doesn't know. */
export type Submit = <Value>(call: NewCall<Value>, options?: CallOptions) => Promise<Value>;

/** Returns whether a call can change the ledger. */
export function isWrite({ ids = [], request }: Pick<NewCall, "ids" | "request">): boolean {
  return ids.length > 0 || Boolean(request.isStep || request.isGroup || request.isOpening);
}
