// Chooses the connection on which a read goes to a read replica. Not here: the attempt itself (cluster.ts).
//
// One address may be a load balancer that picks a replica for each connection. So each address stands for many nodes,
// each with connections of its own, and reads take turns on them.

// The longest wait for a replica. A request waits for at most a quarter of the time that it has left.
export const REPLICA_WAIT_MAX_MS = 250;
// With fewer nodes for each address, chance would often leave one of three replicas with few reads.
const NODES_PER_ADDRESS = 32;
// How long a node is avoided after a failure.
const AVOIDED_FOR_MS = 1_000;
// After a failure, the whole address is avoided for this many times as long as the attempt took. So a caller spends at
// most a tenth of its time on an address that hangs.
const AVOIDANCE_FACTOR = 10;

export class ReadEndpoints<Node extends { url: URL; avoidedUntil: number }> {
  readonly nodes: Node[];
  #turn = 0;

  /** `nodeOf` makes a node from an address. */
  constructor(addresses: string[], nodeOf: (address: string) => Node) {
    this.nodes = Array.from({ length: NODES_PER_ADDRESS }, () => addresses.map(nodeOf)).flat();
  }

  /** Returns the node whose turn it is, or `undefined` if the voters must serve the read. */
  nextNode(): Node | undefined {
    if (this.nodes.length === 0) return undefined;
    const node = this.nodes[this.#turn];
    this.#turn = (this.#turn + 1) % this.nodes.length;
    return node.avoidedUntil <= performance.now() ? node : undefined;
  }

  /** Gives a node's turns to the voters for a while, after an attempt that took `tookMs`. */
  noteFailure(failed: Node, tookMs: number): void {
    const now = performance.now();
    const addressAvoidedUntil = now + Math.min(tookMs, REPLICA_WAIT_MAX_MS) * AVOIDANCE_FACTOR;
    failed.avoidedUntil = now + AVOIDED_FOR_MS;
    for (const node of this.nodes) {
      if (node.url.host === failed.url.host) node.avoidedUntil = Math.max(node.avoidedUntil, addressAvoidedUntil);
    }
  }
}
