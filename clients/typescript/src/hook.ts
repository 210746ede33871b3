// Calls the application's `onAttempt`, and keeps the hook's mistakes from changing the outcome of a call.

import { warn } from "#platform";

import { InvalidRequest } from "./errors.ts";
import type { Attempt, AttemptEnd, AttemptHook } from "./options.ts";

const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;
const HEADER_VALUE = /^[\t -~]*$/;
// The library sets these headers itself, or they change how a request or its response is delivered.
const RESERVED_NAMES = new Set([
  "accept", "accept-encoding", "authorization", "connection", "expect", "host", "keep-alive", "range", "te", "trailer",
  "transfer-encoding", "upgrade",
]);
const RESERVED_PREFIXES = ["content-", "if-", "jangbu-", "proxy-"];
// A node or a proxy refuses a request with too many or too long headers, which would leave a write in doubt.
const HEADERS_MAX = 32;
const HEADERS_BYTES_MAX = 8_000;

/** What the hook adds to one attempt. */
export interface Observation {
  headers: Record<string, string>;
  /** Reports the end of the attempt to the application. This function never throws. */
  end: (end: AttemptEnd) => void;
}

export class Hook {
  readonly #onAttempt: AttemptHook;
  // A faulty hook fails at every attempt, so a warning isn't repeated.
  #lastWarning = "";

  constructor(onAttempt: AttemptHook) {
    if (typeof onAttempt !== "function") throw new InvalidRequest("onAttempt", "must be a function");
    this.#onAttempt = onAttempt;
  }

  /** Reports the start of an attempt to the application. This method never throws. */
  begin(attempt: Attempt): Observation {
    const observation: Observation = { headers: {}, end: () => undefined };
    try {
      const onEnd = this.#onAttempt.call(undefined, attempt);
      if (typeof onEnd === "function") {
        observation.end = (end) => void this.#guarded("the callback returned by onAttempt", () => onEnd(end));
      } else {
        // An async hook returns a promise, whose rejection would end the process.
        void this.#guarded("onAttempt", () => onEnd);
      }

      const headers = { ...attempt.headers };
      const fault = faultOf(headers);
      if (fault) {
        this.#warn(`onAttempt set ${fault}, so the request is sent without the hook's headers`);
      } else {
        observation.headers = headers;
      }
    } catch (cause) {
      this.#warn("onAttempt threw an exception, so the request is sent without the hook's headers", cause);
    }
    return observation;
  }

  /** Runs an action at once, and turns its exception or its rejection into a warning. */
  async #guarded(subject: string, action: () => unknown): Promise<void> {
    try {
      await action();
    } catch (cause) {
      this.#warn(`${subject} threw an exception`, cause);
    }
  }

  #warn(message: string, cause?: unknown): void {
    if (message === this.#lastWarning) return;
    this.#lastWarning = message;
    warn(message, cause);
  }
}

/** Returns what is wrong with the hook's headers, if anything. The text never has a value, which may be secret. */
function faultOf(headers: Record<string, unknown>): string | undefined {
  const entries = Object.entries(headers);
  if (entries.length > HEADERS_MAX) return `more than ${HEADERS_MAX} headers`;
  let bytes = 0;
  for (const [name, value] of entries) {
    // A malformed name may be a whole header line, with the value after a colon.
    const header = `the header ${JSON.stringify(name.split(":")[0])}`;
    if (!HEADER_NAME.test(name)) return `${header}, whose name is malformed`;
    if (isReserved(name.toLowerCase())) return `${header}, which is reserved by the client library`;
    if (typeof value !== "string" || !HEADER_VALUE.test(value)) return `${header}, whose value isn't printable ASCII`;
    bytes += name.length + value.length;
    if (bytes > HEADERS_BYTES_MAX) return `${header}, which makes the headers exceed ${HEADERS_BYTES_MAX} bytes`;
  }
  return undefined;
}

function isReserved(name: string): boolean {
  return RESERVED_NAMES.has(name) || RESERVED_PREFIXES.some((prefix) => name.startsWith(prefix));
}
