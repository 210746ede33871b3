// Remembers the addresses of the nodes' names, so that a slow or failed DNS server doesn't prevent a connection.
// Only Node.js loads this file.

import dns from "node:dns";
import type { LookupAddress, LookupOptions } from "node:dns";
import type { LookupFunction } from "node:net";
import { isIP } from "node:net";
import { setImmediate } from "node:timers";

/** The names of one client's nodes. */
export class Resolver {
  /** The nodes' names, until the first lookup. */
  readonly #unresolved = new Set<string>();
  /** The result of each name's last lookup that succeeded. */
  readonly #addresses = new Map<string, LookupAddress[]>();
  readonly #running = new Map<string, Promise<LookupAddress[]>>();

  /** Registers the host of a node's URL. */
  add(host: string): void {
    const isAddress = host.startsWith("[") || isIP(host) !== 0;
    if (!isAddress) this.#unresolved.add(host);
  }

  /**
   * Replaces `dns.lookup` for a socket. Reports a name's last addresses, and refreshes them in the background.
   * Waits only if no lookup of the name has succeeded yet.
   */
  readonly lookup: LookupFunction = (host, options, done) => {
    const refreshed = this.#refresh(host, options);
    // The DNS server may fail together with this node, so a failover must not need a first lookup.
    for (const other of this.#unresolved) void this.#refresh(other, options);
    this.#unresolved.clear();

    const report = (addresses: LookupAddress[]) => {
      if (options.all) done(null, addresses);
      else done(null, addresses[0].address, addresses[0].family);
    };
    const known = this.#addresses.get(host);
    // Connecting can fail immediately, and the socket has no listener for errors yet.
    if (known) setImmediate(() => report(known));
    else refreshed.then(report, (error: Error) => done(error, []));
  };

  /** Returns the name's running lookup, and starts one if there is none. */
  #refresh(host: string, { hints }: LookupOptions): Promise<LookupAddress[]> {
    const running = this.#running.get(host);
    if (running) return running;
    const started = new Promise<LookupAddress[]>((resolve, reject) => {
      dns.lookup(host, { hints, all: true }, (error, addresses) => (error ? reject(error) : resolve(addresses)));
    });
    this.#running.set(host, started);
    void started
      .then((addresses) => this.#addresses.set(host, addresses))
      .catch(() => {}) // a failed lookup keeps the last addresses
      .finally(() => this.#running.delete(host));
    return started;
  }
}
