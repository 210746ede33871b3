// HTTP for browsers. They don't tell whether a request was sent, so after any failure it may have been carried out.

import { InvalidRequest } from "./errors.js";

export const randomBytes = (count) => [...crypto.getRandomValues(new Uint8Array(count))];

export function hmacSha256() {
  throw new InvalidRequest("secret", "would be public in a browser: derive the ids of accounts on your server");
}

export function readTextFile() {
  throw new Error("a browser has no files");
}

export class Connections {
  // If a reused connection breaks, a browser resends the request by itself, and reports only the second response.
  static mayResend = true;

  constructor(credentials) {
    for (const name of ["ca", "certificate", "key"]) {
      if (credentials[name]) throw new InvalidRequest(name, "browsers have their own: install it there");
    }
  }

  async request(url, { takeBody, ...options }) {
    const response = await fetch(url, { ...options, body: takeBody(), redirect: "manual", cache: "no-store" });
    const [type] = (response.headers.get("content-type") ?? "").split(";");
    const requestId = response.headers.get("jangbu-request-id");
    return { status: response.status, type, requestId, text: await response.text(), closeConnection() {} };
  }

  // A page has no control over the connections.
  closeIdle() {}

  close() {}
}
