// HTTP for Node.js. `fetch` can't be used there: it takes no authority and no client certificate of its own.

import { createHmac } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import http from "node:http";
import https from "node:https";

export { randomBytes } from "node:crypto";

export const hmacSha256 = (secret, message) => createHmac("sha256", secret).update(message).digest();

export function readTextFile(path) {
  // Reading a pipe could block for ever.
  if (!statSync(path).isFile()) throw new Error(`${path} is no regular file`);
  return readFileSync(path, "utf8");
}

const ignore = () => {};

/** Returns whether the bytes begin with a SETTINGS or GOAWAY frame of HTTP/2: length, type, flags and stream 0. */
const isHttp2 = (bytes) => /^00....0[47]0000000000/.test(bytes?.toString("hex", 0, 9));

/** The connections to one node. */
export class Connections {
  static mayResend = false;
  #agents;

  constructor({ ca, certificate, key }, connectionsMax) {
    const agent = { keepAlive: true, noDelay: true, maxSockets: connectionsMax };
    const tls = { ca, cert: certificate, key };
    this.#agents = { "http:": new http.Agent(agent), "https:": new https.Agent({ ...agent, ...tls }) };
  }

  /**
   * Resolves to the response. If it fails with `notSent`, nothing was done; else the request may have been carried out.
   * Calls `takeBody` when there is a connection, and sends nothing before.
   */
  request(url, { method, headers, takeBody, signal }) {
    return new Promise((resolve, reject) => {
      let isConnected = false;
      let hasResponse = false;
      const fail = (error) => {
        // In TLS 1.3 a node refuses the client's certificate after the handshake, and before it reads the request.
        const isRefused = /alert.*(certificate|unknown ca|handshake failure)/i.test(error.message);
        const isGrpc = isHttp2(error.rawPacket) || /alert no application protocol/.test(error.message);
        if (isGrpc) error.message = "this is the gRPC port; use the node's listen.api";
        error.notSent = !isConnected || isRefused || isGrpc;
        reject(error);
      };

      const { request } = url.protocol === "https:" ? https : http;
      const attempt = request(url, { method, headers, agent: this.#agents[url.protocol], signal }, (response) => {
        hasResponse = true;
        const { socket } = response;
        const closeConnection = () => socket.destroy();
        const chunks = [];
        response.on("data", (chunk) => chunks.push(chunk));
        response.on("error", fail);
        response.on("end", () => {
          const [type] = (response.headers["content-type"] ?? "").split(";");
          const requestId = response.headers["jangbu-request-id"];
          const text = Buffer.concat(chunks).toString();
          resolve({ status: response.statusCode, type, requestId, text, closeConnection });
          // A node has refused the request before it read the body. The unsent rest would keep the connection busy.
          if (!attempt.writableFinished) attempt.destroy();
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
        if (socket.connecting) {
          socket.once(url.protocol === "https:" ? "secureConnect" : "connect", send);
        } else {
          send();
        }
      });
      // After `101 Switching Protocols` there is neither a response nor an error.
      attempt.on("close", () => {
        if (!hasResponse) fail(new Error("the connection was closed"));
      });
      signal.addEventListener("abort", () => fail(new Error("aborted")));
    });
  }

  closeIdle() {
    for (const agent of Object.values(this.#agents)) {
      for (const socket of Object.values(agent.freeSockets).flat()) socket.destroy();
    }
  }

  close() {
    for (const agent of Object.values(this.#agents)) agent.destroy();
  }
}
