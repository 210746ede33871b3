// HTTP for Node.js. `fetch` can't be used there: it takes no CA and no client certificate of its own.

import { AsyncResource } from "node:async_hooks";
import { X509Certificate, createHmac, createPrivateKey, randomFillSync } from "node:crypto";
import { closeSync, openSync, readFileSync, readSync, statSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import type { Socket } from "node:net";
import { createSecureContext } from "node:tls";

import type {
  ConnectionError, ConnectionPool, CurrentTls, HttpRequest, HttpResponse, RunInContext, TlsSettings,
} from "./platform.ts";
import type { Resolver } from "./resolver.ts";

export { Resolver } from "./resolver.ts";

export const environment: Partial<Record<string, string>> = process.env;

/** Captures the current stores of every `AsyncLocalStorage`, which is where tracers keep the active span. */
export function captureContext(): RunInContext {
  const resource = new AsyncResource("JangbuCall");
  return (action) => resource.runInAsyncScope(action);
}

/** Runs a function in the context in which the package was loaded, because Node.js can't make an empty context. */
export const runOutsideCallers = captureContext();

export function warn(message: string, cause: unknown): void {
  const warning = new Error(message, { cause });
  warning.name = "JangbuWarning";
  process.emitWarning(warning);
}

export function hmacSha256(secret: Uint8Array, message: Uint8Array): Uint8Array {
  return createHmac("sha256", secret).update(message).digest();
}

/**
 * Returns random bytes, from the kernel if possible. The generator behind `node:crypto` keeps its state in the process,
 * so clones of a memory snapshot would all get the same bytes from it.
 */
export function randomBytes(count: number): Uint8Array {
  const bytes = new Uint8Array(count);
  return fillFromKernel(bytes) ? bytes : randomFillSync(bytes);
}

/** Fills an array from Linux's generator. Returns false on other systems, or if the process can't read the device. */
function fillFromKernel(bytes: Uint8Array): boolean {
  if (process.platform !== "linux") return false;
  let device: number | undefined;
  try {
    device = openSync("/dev/urandom", "r");
    return readSync(device, bytes, 0, bytes.length, null) === bytes.length;
  } catch {
    return false;
  } finally {
    if (device !== undefined) closeSync(device);
  }
}

// The usual causes of a failed read, by error code.
const FILE_ERRORS: Partial<Record<string, string>> = {
  EACCES: "permission denied",
  ENAMETOOLONG: "the path is too long; pass the file's path, not its contents",
  ENOENT: "no such file or directory",
};

/** Returns the text of a file. An error never contains `path`, which may be a token or a key passed by mistake. */
export function readTextFile(path: string): string {
  let problem = "not a regular file";
  try {
    // Reading a pipe could block for ever.
    if (statSync(path).isFile()) return readFileSync(path, "utf8");
  } catch (error) {
    const { code = "unknown error" } = error as { code?: string };
    problem = FILE_ERRORS[code] ?? code;
  }
  throw new Error(problem);
}

const ignore = () => {};

/** Returns whether the bytes begin with a SETTINGS or GOAWAY frame of HTTP/2: length, type, flags and stream 0. */
const isHttp2 = (bytes?: Buffer) => /^00....0[47]0000000000/.test(bytes?.toString("hex", 0, 9) ?? "");

const toPem = (pem?: string | Uint8Array) => (ArrayBuffer.isView(pem) ? Buffer.from(pem) : pem);

/** Throws unless the credentials can be parsed, and the key belongs to the certificate. */
export function checkCredentials(credentials: TlsSettings): void {
  const { ca, cert, key } = tlsOptionsOf(credentials);
  createSecureContext({ cert, key });
  // A secure context ignores a damaged CA, and a key of another algorithm than the certificate's.
  if (ca) {
    const certificates = ca.toString().match(/-----BEGIN CERTIFICATE[^]*?(END CERTIFICATE-----|$)/g);
    if (!certificates) throw new Error("the CA doesn't contain a PEM certificate");
    for (const pem of certificates) new X509Certificate(pem);
  }
  if (!cert && !key) return;
  if (!cert || !key || !new X509Certificate(cert).checkPrivateKey(createPrivateKey(key))) {
    throw new Error("the certificate and the key don't match");
  }
}

function tlsOptionsOf({ ca, certificate, key }: TlsSettings) {
  return { ca: toPem(ca), cert: toPem(certificate), key: toPem(key) };
}

// With TLS, Node.js may report a fast response shortly before it reports that the whole request was written.
const FINISH_WAIT_MS = 100;

/** Closes the connection if a node has refused a request before it read the body, whose rest would keep it busy. */
function closeUnlessFinished(request: http.ClientRequest): void {
  const timer = setTimeout(() => request.destroy(), FINISH_WAIT_MS);
  request.once("finish", () => clearTimeout(timer));
}

function isSocketOf(agent: http.Agent, socket: Socket): boolean {
  return Object.values(agent.sockets).some((sockets) => sockets?.includes(socket));
}

// Node.js gives up an address when it tries a name's next address. The short wait gets past several silent addresses,
// and the long wait lets a distant address answer. After a failure to connect, the other wait is used.
const ADDRESS_WAIT_SHORT_MS = 250;
const ADDRESS_WAIT_LONG_MS = 1_000;
// The time limit of a warm-up request. It is well above the 10 s that a node allows for a handshake.
const WARM_UP_MAX_MS = 30_000;

/** The connections to one node. */
export class Connections implements ConnectionPool {
  static mayResend = false;
  readonly #agents: Record<string, http.Agent>;
  readonly #agentOptions: http.AgentOptions;
  readonly #currentTls: CurrentTls;
  /** The credentials of the agent for HTTPS. */
  #credentials: TlsSettings;
  /** The agents with older credentials, whose requests may still be in flight. */
  #retired: http.Agent[] = [];
  #addressWaitMs = ADDRESS_WAIT_SHORT_MS;
  /** Whether a handshake has timed out since the last warm-up began. */
  #needsWarmUp = false;
  #isWarmingUp = false;
  #isClosed = false;

  constructor(currentTls: CurrentTls, { lookup }: Resolver, connectionsMax: number) {
    // `autoSelectFamily` tries a name's next address if one is silent. An application can turn that default off.
    const agent = { keepAlive: true, noDelay: true, autoSelectFamily: true, maxSockets: connectionsMax, lookup };
    this.#agentOptions = agent;
    this.#currentTls = currentTls;
    this.#credentials = currentTls();
    this.#agents = { "http:": new http.Agent(agent), "https:": this.#newHttpsAgent() };
  }

  #newHttpsAgent(): https.Agent {
    return new https.Agent({ ...this.#agentOptions, ...tlsOptionsOf(this.#credentials) });
  }

  /** Replaces the agent if the credentials have changed, because its connections and sessions keep the old ones. */
  #updateCredentials(): void {
    const credentials = this.#currentTls();
    if (credentials === this.#credentials) return;
    this.#credentials = credentials;
    this.closeIdle();
    const old = this.#agents["https:"];
    old.maxFreeSockets = 0; // closes each busy connection after its response
    this.#retired = [...this.#retired, old].filter((agent) => Object.keys(agent.sockets).length > 0);
    this.#agents["https:"] = this.#newHttpsAgent();
  }

  /**
   * Resolves to the response. If it fails with `notSent`, nothing was done; else the request may have been carried out.
   * Calls `takeBody` when there is a connection, and sends nothing before.
   */
  request(url: URL, { method, headers, takeBody, signal }: HttpRequest): Promise<HttpResponse> {
    this.#updateCredentials();
    return new Promise((resolve, reject) => {
      const addressWaitMs = this.#addressWaitMs;
      let hasTcpConnection = false;
      let isConnected = false;
      let hasResponse = false;
      const fail = (error: ConnectionError & { rawPacket?: Buffer }) => {
        // In TLS 1.3 a node refuses the client's certificate after the handshake, and before it reads the request.
        const isRefused = /alert.*(certificate|unknown ca|handshake failure)/i.test(error.message);
        const isGrpc = isHttp2(error.rawPacket) || /alert no application protocol/.test(error.message);
        if (isGrpc) error.message = "this is the gRPC port; use the node's listen.api";
        error.notSent = !isConnected || isRefused || isGrpc;
        if (!isConnected) {
          this.#addressWaitMs = addressWaitMs === ADDRESS_WAIT_SHORT_MS ? ADDRESS_WAIT_LONG_MS : ADDRESS_WAIT_SHORT_MS;
        }
        reject(error);
      };

      const { request } = url.protocol === "https:" ? https : http;
      const agent = this.#agents[url.protocol];
      const options = { method, headers, agent, signal, autoSelectFamilyAttemptTimeout: addressWaitMs };
      const attempt = request(url, options, (response) => {
        hasResponse = true;
        const { socket } = response;
        const closeConnection = () => socket.destroy();
        const chunks: Buffer[] = [];
        response.on("data", (chunk: Buffer) => chunks.push(chunk));
        response.on("error", fail);
        response.on("end", () => {
          const [type] = (response.headers["content-type"] ?? "").split(";");
          const requestId = response.headers["jangbu-request-id"]?.toString();
          const text = Buffer.concat(chunks).toString();
          resolve({ status: response.statusCode ?? 0, type, requestId, text, closeConnection });
          if (!attempt.writableFinished) closeUnlessFinished(attempt);
        });
      });

      const send = () => {
        if (signal.aborted) return;
        isConnected = true;
        attempt.end(takeBody());
      };
      attempt.on("error", fail);
      attempt.on("socket", (socket) => {
        // A write may fail after the response has ended. Without a listener, that would end the process.
        socket.off("error", ignore); // a reused socket has the listener already
        socket.on("error", ignore);
        // An interceptor such as nock substitutes a socket that connects only after it has the request.
        // On such a socket, the request counts as sent from the start.
        if (socket.connecting && isSocketOf(agent, socket)) {
          socket.once("connect", () => {
            hasTcpConnection = true;
            if (this.#needsWarmUp) runOutsideCallers(() => this.#warmUp(url));
          });
          socket.once(url.protocol === "https:" ? "secureConnect" : "connect", send);
        } else {
          send();
        }
      });
      // After `101 Switching Protocols` there is neither a response nor an error.
      attempt.on("close", () => {
        if (!hasResponse) fail(new Error("the connection was closed"));
      });
      signal.addEventListener("abort", () => {
        fail(new Error("aborted"));
        const isInHandshake = hasTcpConnection && !isConnected;
        if (!isInHandshake) return;
        this.#needsWarmUp = true;
        runOutsideCallers(() => this.#warmUp(url));
      });
    });
  }

  /**
   * Opens a connection in the background, for a node whose TLS handshake takes longer than an attempt. An agent keeps a
   * connection only after a response, so this requests the API's index, which changes nothing and needs no token.
   */
  #warmUp(url: URL): void {
    const agent = this.#agents["https:"];
    // The request would take an idle connection away from the calls, instead of opening another.
    const hasIdle = Object.keys(agent.freeSockets).length > 0;
    if (hasIdle || this.#isWarmingUp || this.#isClosed) return;
    this.#needsWarmUp = false;
    this.#isWarmingUp = true;
    agent.maxSockets += 1; // so that no call waits behind a stalled warm-up
    const options = { agent, signal: AbortSignal.timeout(WARM_UP_MAX_MS) };
    const warmUp = https.get(new URL("/v1/", url), options, (response) => response.resume());
    warmUp.on("socket", (socket) => socket.unref()); // so that the process can exit
    warmUp.on("error", ignore);
    warmUp.on("close", () => {
      agent.maxSockets -= 1;
      this.#isWarmingUp = false;
    });
  }

  closeIdle(): void {
    for (const agent of Object.values(this.#agents)) {
      for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const agent of [...Object.values(this.#agents), ...this.#retired]) agent.destroy();
  }
}
