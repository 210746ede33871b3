// What the two platforms have in common. The import `#platform` is node.ts or browser.ts, as package.json selects.

import type { Settings } from "./options.ts";

export type TlsSettings = Pick<Settings, "ca" | "certificate" | "key">;

/** Returns the credentials to use now. They are the same object until a file changes. */
export type CurrentTls = () => TlsSettings;

/** Runs a function in an asynchronous context that was captured earlier. */
export type RunInContext = <Result>(action: () => Result) => Result;

export interface HttpRequest {
  method: string;
  headers: Record<string, string>;
  /** Returns the body. After this call, the request counts as sent. */
  takeBody: () => string | undefined;
  signal: AbortSignal;
}

export interface HttpResponse {
  status: number;
  /** The media type, without parameters. */
  type: string;
  /** The id of the request that the node has responded to. */
  requestId: string | undefined;
  text: string;
  closeConnection: () => void;
}

/** The error of a request that got no response. */
export interface ConnectionError extends Error {
  code?: string;
  /** Whether it is certain that no node has read the request. */
  notSent?: boolean;
}

/** The connections to one node. */
export interface ConnectionPool {
  /** Resolves to the response, or fails with a `ConnectionError`. */
  request(url: URL, request: HttpRequest): Promise<HttpResponse>;
  closeIdle(): void;
  close(): void;
}
