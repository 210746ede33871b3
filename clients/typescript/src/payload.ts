// What a request carries: one call, or a batch of calls.
//
// A batch is sealed only when there is a connection. Until then a call can leave it, and is never sent.

export class Payload {
  /** The calls whose events are in the request, in order. */
  calls;
  /** The request that carries the calls. Its method and its path never change. */
  request;
  #requestOf;
  #body;
  // The calls that have left since the request was made.
  #withdrawn = new Set();
  // How often the request was sent, without the times that a node refused it for its cluster id.
  #sentCount = 0;

  /** `requestOf` makes the request of a list of calls. */
  constructor(calls, requestOf) {
    this.#requestOf = requestOf;
    this.#pack(calls);
  }

  /** Takes a call out of the request. Returns false if it is too late, because the request was sent. */
  withdraw(call) {
    if (this.#sentCount > 0) return false;
    this.#withdrawn.add(call);
    return true;
  }

  /** Returns the body to send now. From now on it stays the same. */
  seal() {
    if (this.#withdrawn.size > 0) {
      this.#pack(this.calls.filter((call) => !this.#withdrawn.has(call)));
      this.#withdrawn.clear();
    }
    this.#sentCount += 1;
    return this.#body;
  }

  /** Takes back the last `seal`, because the node has refused the request for its cluster id. */
  unseal() {
    this.#sentCount -= 1;
  }

  /** Records that a node belongs to another cluster, for the error of each call that ends without a result. */
  noteWrongCluster(message) {
    for (const call of this.calls) call.wrongCluster = message;
  }

  #pack(calls) {
    this.calls = calls;
    this.request = this.#requestOf(calls);
    this.#body = this.request.body ? JSON.stringify(this.request.body) : undefined;
  }
}
