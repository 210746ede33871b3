// Reads lists of accounts or transfers, and change events. Each page is requested when the caller needs it.

import { InvalidRequest } from "./errors.ts";
import type { CallOptions, EventsOptions } from "./options.ts";
import { checkWhole, refuseUnknownFilters, toQuery } from "./records.ts";
import type { Submit } from "./request.ts";
import type { Account, Events, Transfer } from "./types.ts";

/** The most records of one request or response. */
export const PAGE_MAX = 8189;

/** The type of a collection's records, by the collection's name in paths and in responses. */
export interface Records {
  accounts: Account;
  transfers: Transfer;
}
export type Collection = keyof Records;

/** A response with records of one collection. `next` is the path of the next page. */
export type Page<Name extends Collection> = Record<Name, Records[Name][]> & { next?: string };

/** A list that a node serves in pages. */
interface List<Name extends Collection> {
  path: string;
  /** The field that holds a page's records. */
  name: Name;
  /** The parameters that the query has in addition to the caller's filter. */
  parameters?: Record<string, string>;
  knownFilters: string[];
  /** Returns whether a record can be in this list, which exposes a wrong response. */
  belongs?: (record: Records[Name]) => boolean;
}

/** The options of `Lists.events`, whose ledger may also be a name. */
interface FollowOptions extends Omit<EventsOptions, "ledger"> {
  ledger?: number | string;
}

/** The paged reads that a client and its ledger handles share. */
export class Lists {
  readonly #read: string;
  readonly #submit: Submit;

  constructor(read: string, submit: Submit) {
    this.#read = read;
    this.#submit = submit;
  }

  /** Yields up to `filter.limit` records of a list. */
  async *records<Name extends Collection>(
    list: List<Name>, filter: { limit?: number } = {}, options?: CallOptions,
  ): AsyncGenerator<Records[Name]> {
    const { path, name, belongs } = list;
    const parse = (response: unknown) => {
      const page = response as Page<Name>;
      if (page.next && !page.next.startsWith(`${path}?`)) {
        throw new TypeError("the next page belongs to a different list");
      }
      if (belongs && !page[name].every(belongs)) throw new TypeError("the records belong to a different list");
      for (const record of page[name]) checkHasId(record);
      return { records: page[name], next: page.next ?? "" };
    };
    refuseUnknownFilters(filter, list.knownFilters);
    const query = new URLSearchParams({ ...list.parameters, ...toQuery(filter), read: this.#read });
    if (filter.limit && filter.limit > PAGE_MAX) query.set("limit", String(PAGE_MAX));

    let remaining = filter.limit ?? Infinity;
    let next = `${path}?${query}`;
    while (next) {
      const page = await this.#submit({ request: { method: "GET", path: next, parse } }, options);
      for (const record of page.records) {
        if (remaining > 0) yield record;
        remaining -= 1;
        if (remaining <= 0) return;
      }
      next = page.next;
    }
  }

  /** Yields the pages of change events after `cursor`. `Client.events` documents the call. */
  async *events(cursor: string, options: FollowOptions): AsyncGenerator<Events> {
    const { after, ledger, waitMs = 10_000, ...callOptions } = options;
    checkWhole({ waitMs }, 0);
    if (!hasCursor({ cursor })) {
      throw new InvalidRequest("cursor", 'must be a cursor from a page or an event, or "0-0"');
    }
    const parse = (response: unknown): Events => {
      const page = response as Events;
      if (![page, ...page.events].every(hasCursor)) throw new TypeError("the cursor is missing");
      for (const event of page.events) checkHasId(event.transfer);
      return { events: page.events, cursor: page.cursor, hasMore: page.hasMore };
    };
    while (true) {
      const query = new URLSearchParams(toQuery({ cursor, after, ledger }));
      const path = `/v1/events?${query}&wait=${waitMs}ms&read=${this.#read}`;
      const page = await this.#submit({ request: { method: "GET", path, parse, waitMs } }, callOptions);
      yield page;
      cursor = page.cursor;
    }
  }
}

const hasCursor = ({ cursor }: { cursor: unknown }) => typeof cursor === "string" && cursor !== "";

/** Throws if a record of a response has no id, which shows that the response isn't a node's. */
function checkHasId(record: { id: unknown }): void {
  if (typeof record.id !== "bigint") throw new TypeError("the id is missing");
}
