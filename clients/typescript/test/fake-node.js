// An HTTP server that stands in for a node.

import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";

/** A client needs a cluster id to write. The stand-in ignores it. */
export const clusterId = "a1".repeat(16);

export const payment = (id) => ({ id, debitAccountId: 1n, creditAccountId: 2n, amount: 5n, ledger: 700, code: 1 });

/**
 * Starts a node that creates every transfer, unless `intercept(ids, response)` returns true. Resolves to the node's
 * port and URL, and to the list of its requests.
 */
export async function startNode(t, intercept = () => false, server = createServer()) {
  const requests = [];
  server.on("request", async (request, response) => {
    const { transfers } = await json(request);
    const ids = transfers?.map(({ id }) => id) ?? [/transfers\/(\d+)/.exec(request.url)[1]];
    requests.push({ ids, headers: request.headers });
    if (intercept(ids, response)) return;
    const results = ids.map((id) => ({ id, status: "created" }));
    response.end(JSON.stringify(transfers ? { results } : results[0]));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    server.closeAllConnections();
  });
  const { port } = server.address();
  return { port, url: `http://127.0.0.1:${port}`, requests };
}
