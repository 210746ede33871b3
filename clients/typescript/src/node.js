// HTTP for Node.js. `fetch` can't be used there: it takes no authority and no client certificate of its own.

import http from "node:http";
import https from "node:https";

export { randomBytes } from "node:crypto";

export class Connections {
  static mayResend = false;
  #agents;

  constructor({ ca, certificate, key }) {
    const agent = { keepAlive: true, noDelay: true };
    const tls = { ca, cert: certificate, key };
    this.#agents = { "http:": new http.Agent(agent), "https:": new https.Agent({ ...agent, ...tls }) };
  }

  /** The response. If it fails with `notSent`, nothing was done; else the request may have been carried out. */
  request(url, { method, headers, body, signal }) {
    return new Promise((resolve, reject) => {
      let isConnected = false;
      const fail = (error) => {
        // In TLS 1.3 a node refuses the client's certificate after the handshake, and before it reads the request.
        const isRefused = /alert.*(certificate|unknown ca|handshake failure)/i.test(error.message);
        error.notSent = !isConnected || isRefused;
        reject(error);
      };
      const { request } = url.protocol === "https:" ? https : http;
      const attempt = request(url, { method, headers, agent: this.#agents[url.protocol], signal }, (response) => {
        const chunks = [];
        response.on("data", (chunk) => chunks.push(chunk)).on("error", fail).on("end", () => {
          const [type] = (response.headers["content-type"] ?? "").split(";");
          resolve({ status: response.statusCode, type, text: Buffer.concat(chunks).toString() });
        });
      });
      attempt.on("error", fail).on("socket", (socket) => {
        if (!socket.connecting) isConnected = true;
        else socket.once(url.protocol === "https:" ? "secureConnect" : "connect", () => (isConnected = true));
      });
      attempt.end(body);
    });
  }

  close() {
    for (const agent of Object.values(this.#agents)) agent.destroy();
  }
}
