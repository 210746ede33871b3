// Makes `instanceof` work between copies of the library.
//
// A bundler may load the library more than once. Next.js, for example, gives pages and route handlers a copy each,
// while they share one client. Each copy has its own classes, but all copies get the same symbols from `Symbol.for`.

import { isObject } from "./stringify.ts";

/**
 * Makes a class recognize the instances of the class with the same `name` in any copy of the library. The caller spells
 * out the name, because a minifier renames classes.
 */
export function brand(branded: { prototype: object }, name: string): void {
  const mark = Symbol.for(`jangbu.${name}`);
  Object.defineProperty(branded.prototype, mark, { value: true });

  function hasInstance(this: object, value: unknown): boolean {
    // A subclass inherits this method, and must not accept every instance of its parent.
    if (this !== branded) return Function.prototype[Symbol.hasInstance].call(this, value);
    return isObject(value) && mark in value;
  }
  Object.defineProperty(branded, Symbol.hasInstance, { value: hasInstance });
}
