// HTTP for browsers. They don't tell whether a request was sent, so after any failure it may have been carried out.

import { InvalidRequest } from "./errors.ts";
import type { ConnectionPool, CurrentTls, HttpRequest, HttpResponse, RunInContext } from "./platform.ts";

export const randomBytes = (count: number): Uint8Array => crypto.getRandomValues(new Uint8Array(count));

// Browsers have no environment variables.
export const environment: Partial<Record<string, string>> = {};

// Browsers have no asynchronous context.
export const runOutsideCallers: RunInContext = (action) => action();
export const captureContext = (): RunInContext => runOutsideCallers;

export function warn(message: string): void {
  console.warn(`JangbuWarning: ${message}`);
}

export function hmacSha256(): never {
  throw new InvalidRequest("secret", "would be public in a browser: derive account ids on your server");
}

export function readTextFile(): never {
  throw new Error("files aren't supported in browsers");
}

// A browser has no files whose contents would need a check.
export function checkCredentials(): void {}

// A browser looks up names by itself.
export class Resolver {
  add(): void {}
}

export class Connections implements ConnectionPool {
  // If a reused connection breaks, a browser resends the request by itself, and reports only the second response.
  static mayResend = true;

  constructor(currentTls: CurrentTls) {
    const credentials = currentTls();
    for (const name of ["ca", "certificate", "key"] as const) {
      if (credentials[name]) throw new InvalidRequest(name, "must be installed in the browser instead");
    }
  }

  async request(url: URL, { takeBody, ...options }: HttpRequest): Promise<HttpResponse> {
    const response = await fetch(url, { ...options, body: takeBody(), redirect: "manual", cache: "no-store" });
    const [type] = (response.headers.get("content-type") ?? "").split(";");
    const requestId = response.headers.get("jangbu-request-id") ?? undefined;
    return { status: response.status, type, requestId, text: await response.text(), closeConnection() {} };
  }

  // A page has no control over the connections.
  closeIdle(): void {}

  close(): void {}
}
