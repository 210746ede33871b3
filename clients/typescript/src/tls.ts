// The CA, the certificate and the key of new connections. Each is fixed, or is read again when its file changes.

import { checkCredentials, readTextFile } from "#platform";

import { InvalidRequest } from "./errors.ts";
import type { Settings } from "./options.ts";
import type { TlsSettings } from "./platform.ts";

// How long credentials are used before their files are read again.
const RELOAD_INTERVAL_MS = 1_000;
const NAMES = ["ca", "certificate", "key"] as const;

export class TlsSource {
  readonly #files = new Map<keyof TlsSettings, string>();
  #credentials: TlsSettings;
  #readAt = performance.now();

  constructor(settings: Settings) {
    for (const name of NAMES) {
      const setting = `${name}File` as const;
      const file = settings[setting];
      if (file && settings[name]) throw new InvalidRequest(setting, `can't be used together with ${name}`);
      if (file) this.#files.set(name, file);
    }
    this.#credentials = { ca: settings.ca, certificate: settings.certificate, key: settings.key };
    this.#load();
  }

  /** Returns the credentials to use now. They are the same object until a file changes. */
  current(): TlsSettings {
    const isDue = performance.now() - this.#readAt >= RELOAD_INTERVAL_MS;
    return isDue ? this.reload() : this.#credentials;
  }

  /** Reads the files immediately, and returns the credentials. */
  reload(): TlsSettings {
    this.#readAt = performance.now();
    try {
      this.#load();
    } catch {
      // Files that are being replaced may be missing or may not match. The last credentials are kept.
    }
    return this.#credentials;
  }

  #load(): void {
    const read = { ...this.#credentials };
    for (const [name, file] of this.#files) {
      try {
        read[name] = readTextFile(file);
      } catch (error) {
        throw new InvalidRequest(`${name}File`, `failed to read the file: ${(error as Error).message}`);
      }
      if (!read[name]) throw new InvalidRequest(`${name}File`, "the file is empty");
    }
    if (NAMES.every((name) => read[name] === this.#credentials[name])) return;
    try {
      checkCredentials(read);
    } catch (error) {
      throw new InvalidRequest("tls", `failed to load the CA, the certificate or the key: ${(error as Error).message}`);
    }
    this.#credentials = read;
  }
}
