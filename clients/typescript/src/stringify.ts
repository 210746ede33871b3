// Lets `JSON.stringify` accept results and errors. It throws for a bigint, so logging a booked payment would fail.

// The mark of the method `toJSON` of results. It is the same in every copy of the library (see brand.ts).
const RESULT_TO_JSON = Symbol.for("jangbu.resultToJson");

/** Returns a deep copy of plain data, with a decimal string in place of each bigint. */
export function withoutBigints(value: unknown): unknown {
  if (typeof value === "bigint") return value.toString();
  if (Array.isArray(value)) return value.map(withoutBigints);
  // An application may have added an object with its own JSON, such as a Date.
  if (!isObject(value) || (typeof value.toJSON === "function" && !isResultToJson(value.toJSON))) return value;
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, withoutBigints(field)]));
}

/** The method `toJSON` of results. */
function resultToJson(this: object): unknown {
  return withoutBigints(this);
}
Object.defineProperty(resultToJson, RESULT_TO_JSON, { value: true });

/** Returns whether a value is the method `toJSON` that any copy of the library has given to a result. */
export function isResultToJson(value: unknown): boolean {
  return typeof value === "function" && RESULT_TO_JSON in value;
}

/** Gives each object in a result the method `toJSON`. The method isn't enumerable, so comparisons ignore it. */
export function stringifiable<Result>(result: Result): Result {
  if (!isObject(result) || Object.hasOwn(result, "toJSON")) return result;
  for (const field of Object.values(result)) stringifiable(field);
  if (!Array.isArray(result)) {
    Object.defineProperty(result, "toJSON", { value: resultToJson, writable: true, configurable: true });
  }
  return result;
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}
