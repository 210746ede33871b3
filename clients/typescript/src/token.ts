// The bearer token of requests: none, a fixed token, or the token in a file that another program rotates.

import { readTextFile } from "#platform";

import { InvalidRequest } from "./errors.ts";

// How long a token is used before its file is read again.
const RELOAD_INTERVAL_MS = 1_000;
const TOKEN = /^[!-~]+$/;

export class TokenSource {
  /** The setting that errors name. */
  readonly setting: string;
  #token: string | undefined;
  readonly #file: string | undefined;
  #readAt = performance.now();

  /** `text` is the value of the setting `setting`, and `file` that of the same setting with `File`. */
  constructor(setting: string, text: string | undefined, file: string | undefined) {
    this.setting = file ? `${setting}File` : setting;
    this.#file = file;
    this.#token = text?.trim();
    if (this.#token && !TOKEN.test(this.#token)) {
      throw new InvalidRequest(setting, "contains characters that aren't valid in a token");
    }
    if (this.#token && file) throw new InvalidRequest(this.setting, `can't be used together with ${setting}`);
    if (file) this.#token = this.#read(file);
  }

  /** Returns the token to send now, if there is one. */
  current(): string | undefined {
    const isDue = this.#file && performance.now() - this.#readAt >= RELOAD_INTERVAL_MS;
    return isDue ? this.reload() : this.#token;
  }

  /** Reads the file at once, if there is one, and returns the token. */
  reload(): string | undefined {
    this.#readAt = performance.now();
    try {
      if (this.#file) this.#token = this.#read(this.#file);
    } catch {
      // An unusable file keeps the last token.
    }
    return this.#token;
  }

  #read(file: string): string {
    let token: string;
    try {
      token = readTextFile(file).trim();
    } catch (error) {
      throw new InvalidRequest(this.setting, `failed to read the file: ${(error as Error).message}`);
    }
    if (!TOKEN.test(token)) throw new InvalidRequest(this.setting, "the file doesn't contain a token");
    return token;
  }
}
