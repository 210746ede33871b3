// Tests the attempt hook and the context of requests, with OpenTelemetry's SDK and its HTTP instrumentation.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createRequire } from "node:module";
import { test } from "node:test";

import { context, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { HttpInstrumentation } from "@opentelemetry/instrumentation-http";
import { TracerProvider } from "@opentelemetry/sdk-trace";
import { Client } from "jangbu";

import { clusterId, payment, startNode } from "./fake-node.js";

trace.setGlobalTracerProvider(new TracerProvider());
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
propagation.setGlobalPropagator(new W3CTraceContextPropagator());
new HttpInstrumentation({ disableIncomingRequestInstrumentation: true }).enable();
// The instrumentation patches a module when the module is required.
createRequire(import.meta.url)("node:http");

const CALLS = 48;
const PATIENT = { timeoutMs: 60_000, attemptTimeoutMs: 60_000 };

const activeTrace = () => trace.getActiveSpan()?.spanContext().traceId ?? "none";
const inNewTrace = (action) => trace.getTracer("test").startActiveSpan("order", { root: true }, action);

function refuse(response, status, problem) {
  response.writeHead(status, { "Content-Type": "application/problem+json" });
  response.end(JSON.stringify({ done: "no", ...problem }));
  return true;
}

/** Makes concurrent calls, each in its own trace. Checks the trace of every request, and returns the requests. */
async function tracedRequests(t, settings, intercept) {
  const { url, requests } = await startNode(t, intercept);
  const ends = [];
  const onAttempt = ({ headers, number }) => {
    headers["hook-trace"] = activeTrace();
    headers["hook-number"] = `${number}`;
    return () => ends.push([headers["hook-trace"], activeTrace()]);
  };
  const traces = new Map();
  const client = inNewTrace(() => {
    traces.set("constructor", activeTrace());
    return new Client(url, { clusterId, ...PATIENT, ...settings, onAttempt });
  });
  const pay = (id) => {
    traces.set(`${id}`, activeTrace());
    return client.createTransfer(payment(id));
  };
  await Promise.all(Array.from({ length: CALLS }, (_, index) => inNewTrace(() => pay(BigInt(index + 1)))));

  const knownTraces = new Set(traces.values());
  assert.equal(knownTraces.size, CALLS + 1);
  for (const { ids, headers } of requests) {
    const [, httpTrace] = headers.traceparent.split("-");
    if (ids.length === 1) {
      assert.equal(httpTrace, traces.get(ids[0]));
      assert.equal(headers["hook-trace"], httpTrace);
    } else {
      assert.ok(!knownTraces.has(httpTrace));
      assert.equal(headers["hook-trace"], "none");
    }
  }
  assert.equal(ends.length, requests.length);
  for (const [atStart, atEnd] of ends) assert.equal(atEnd, atStart);
  return requests;
}

test("a call that has waited for a connection is sent in its own trace", async (t) => {
  const requests = await tracedRequests(t, { batching: false });
  assert.equal(requests.length, CALLS);
});

test("a retry stays in its caller's trace", async (t) => {
  const counts = {};
  const requests = await tracedRequests(t, { batching: false }, ([id], response) => {
    counts[id] = (counts[id] ?? 0) + 1;
    if (counts[id] === 1) return refuse(response, 429, { id, reason: "OVERLOADED", retry_after_ms: 5 });
    return counts[id] === 2 && refuse(response, 503, { id, reason: "NO_LEADER" });
  });
  const ofLastCall = requests.filter(({ ids }) => ids[0] === `${CALLS}`);
  assert.deepEqual(ofLastCall.map(({ headers }) => headers["hook-number"]), ["1", "2", "3"]);
});

test("a batch and its retry are in no caller's trace, and its calls return to theirs when sent singly", async (t) => {
  const refusals = [[503, { reason: "NO_LEADER" }], [403, { reason: "LEDGER_NOT_GRANTED" }]];
  const refuseBatch = (ids, response) => ids.length > 1 && refuse(response, ...refusals.shift());
  const requests = await tracedRequests(t, {}, refuseBatch);
  assert.equal(requests.length, CALLS + 2);
});

test("the hook sees an attempt, and its status", async (t) => {
  const { url } = await startNode(t);
  const seen = [];
  const onAttempt = (attempt) => (end) => seen.push(attempt, end);
  await new Client(url, { clusterId, ...PATIENT, onAttempt }).createTransfer(payment(7n));
  assert.deepEqual(seen, [{ url, method: "PUT", path: "/v1/transfers/7", number: 1, headers: {} }, { status: 200 }]);
});

test("an attempt that is aborted or times out ends once, with an error", async (t) => {
  const abort = new AbortController();
  const { url } = await startNode(t, () => {
    abort.abort();
    return true;
  });
  for (const options of [{ signal: abort.signal }, { timeoutMs: 50 }]) {
    const ends = [];
    const expected = [];
    const onAttempt = () => {
      expected.push("no response within the timeout");
      return (end) => ends.push(end.error.message);
    };
    await assert.rejects(new Client(url, { clusterId, ...PATIENT, onAttempt }).createTransfer(payment(7n), options));
    assert.ok(ends.length > 0);
    assert.deepEqual(ends, expected);
  }
});

test("a faulty hook causes a warning, and the request goes without the hook's headers", async (t) => {
  const { url, requests } = await startNode(t);
  const setting = (name, value) => ({ headers }) => Object.assign(headers, { good: "1", [name]: value });
  const throwing = ({ headers = {} }) => {
    headers.good = "1";
    throw new Error("secret");
  };
  const reserved = ["Authorization", "host", "Content-Length", "transfer-encoding", "expect", "jangbu-cluster-id"];
  for (const [text, onAttempt] of [
    ...reserved.map((name) => [name, setting(name, "secret")]),
    ...["secret\r\na: b", "secret\n", "장부", 5, "secret".repeat(2_000)].map((value) => ["note", setting("note", value)]),
    ["note", setting("note: secret", "")],
    ["threw", throwing],
    ["threw", () => throwing],
    ["threw", async () => throwing({})],
    ["threw", () => async () => throwing({})],
  ]) {
    const warned = once(process, "warning");
    await new Client(url, { clusterId, ...PATIENT, onAttempt }).createTransfer(payment(7n));
    const [{ message }] = await warned;
    assert.ok(message.includes(text) && !message.includes("secret"), message);
    assert.deepEqual(requests.splice(0).map(({ headers }) => headers.good), [undefined]);
  }
  assert.throws(() => new Client(url, { onAttempt: "log" }), { field: "onAttempt" });
});
