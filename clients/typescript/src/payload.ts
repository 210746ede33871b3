// What a request carries: one call, or a batch of calls.
//
// A batch is sealed only when there is a connection. Until then a call can leave it, and is never sent.

import type { Unavailable } from "./errors.ts";
import type { Request } from "./request.ts";

/** What a payload needs to know of a call. */
export interface CarriedCall {
  wrongCluster: string | undefined;
  doubtCause: Unavailable | undefined;
}

/** The part of a payload that its attempts use. */
export type Sendable = Pick<Payload<CarriedCall>, "request" | "seal" | "unseal" | "noteDoubt" | "noteWrongCluster">;

export class Payload<Call extends CarriedCall> {
  /** The calls whose events are in the request, in order. */
  calls: Call[];
  /** The request that carries the calls. Its method and its path never change. */
  request: Request;
  readonly #requestOf: (calls: Call[]) => Request;
  #body: string | undefined;
  // The calls that have left since the request was made.
  readonly #withdrawn = new Set<Call>();
  // How often the request was sent, without the times that a node refused it for its cluster id.
  #sentCount = 0;

  /** `requestOf` makes the request of a list of calls. */
  constructor(calls: Call[], requestOf: (calls: Call[]) => Request) {
    this.#requestOf = requestOf;
    this.calls = calls;
    this.request = requestOf(calls);
    this.#body = bodyOf(this.request);
  }

  /** Takes a call out of the request. Returns false if it is too late, because the request was sent. */
  withdraw(call: Call): boolean {
    if (this.#sentCount > 0) return false;
    this.#withdrawn.add(call);
    return true;
  }

  /** Makes the request unsent again, so that calls can be withdrawn. Each call must have recorded its doubt. */
  reopen(): void {
    this.#sentCount = 0;
  }

  /** Returns the body to send now. It stays the same until `reopen`. */
  seal(): string | undefined {
    if (this.#withdrawn.size > 0) {
      this.calls = this.calls.filter((call) => !this.#withdrawn.has(call));
      this.request = this.#requestOf(this.calls);
      this.#body = bodyOf(this.request);
      this.#withdrawn.clear();
    }
    this.#sentCount += 1;
    return this.#body;
  }

  /** Takes back the last `seal`, because the node has refused the request for its cluster id. */
  unseal(): void {
    this.#sentCount -= 1;
  }

  /** Records the error of an attempt that may have been carried out, which `OutcomeUnknown` then quotes. */
  noteDoubt(error: Unavailable): void {
    for (const call of this.calls) call.doubtCause = error;
  }

  /** Records that a node belongs to another cluster, for the error of each call that ends without a result. */
  noteWrongCluster(message: string): void {
    for (const call of this.calls) call.wrongCluster = message;
  }
}

function bodyOf({ body }: Request): string | undefined {
  return body ? JSON.stringify(body) : undefined;
}
