// Checks of argument types, for callers without TypeScript. The Rust library validates the values.
// Messages name a value's type and never the value, which may be a secret.

import { types } from "node:util";
import { InvalidArgumentError } from "./errors.js";

/** A function that returns `value` as a `T`, or throws an error that mentions `name`. */
export type Check<T> = (value: unknown, name: string) => T;

export const string: Check<string> = (value, name) =>
  typeof value === "string" ? value : wrongType(value, name, "a string");

export const boolean: Check<boolean> = (value, name) =>
  typeof value === "boolean" ? value : wrongType(value, name, "a boolean");

export const signal: Check<AbortSignal> = (value, name) =>
  value instanceof AbortSignal ? value : wrongType(value, name, "an AbortSignal");

/** Returns a check that accepts one of a few fixed strings. */
export function oneOf<T extends string>(choices: readonly T[]): Check<T> {
  return (value, name) => {
    const choice = choices.find((it) => it === string(value, name));
    if (choice) return choice;
    throw new InvalidArgumentError(`invalid ${name}: expected one of ${choices.join(", ")}`);
  };
}

/** Accepts one string or an array of them. */
export const strings: Check<string[]> = (value, name) => {
  if (typeof value === "string") return [value];
  if (!Array.isArray(value)) return wrongType(value, name, "a string or an array of strings");
  return Array.from(value, (item, index) => string(item, `${name}[${index}]`));
};

/** Accepts bytes, or a string that is encoded as UTF-8. */
export const bytes: Check<Uint8Array> = (value, name) => {
  if (typeof value === "string") return Buffer.from(value);
  return types.isUint8Array(value) ? value : wrongType(value, name, "a string or a Uint8Array");
};

export const milliseconds: Check<number> = (value, name) => {
  if (typeof value !== "number") return wrongType(value, name, "a number of milliseconds");
  if (value >= 0) return value;
  throw new InvalidArgumentError(`invalid ${name} ${value}: expected at least 0 milliseconds`);
};

export const uint32: Check<number> = (value, name) => {
  if (typeof value !== "number") return wrongType(value, name, "a number");
  if (value === value >>> 0) return value;
  throw new InvalidArgumentError(`invalid ${name} ${value}: expected an integer from 0 to 2^32-1`);
};

/** Returns a check of an object's own entries. As pairs, no key has a special meaning. */
export function entries<T>(check: Check<T>): Check<[string, T][]> {
  return (value, name) =>
    Object.entries(object(value, name)).map(([key, item]) => [key, check(item, `${name}.${key}`)]);
}

/** Checks an optional object of options, each of which may be `undefined`. */
export function options<T>(value: unknown, checks: { [K in keyof T]: Check<T[K]> }): Partial<T> {
  const checked: Partial<T> = {};
  for (const [name, item] of Object.entries(value === undefined ? {} : object(value, "options"))) {
    if (!Object.hasOwn(checks, name)) {
      const message = `unknown option "${name}": expected ${Object.keys(checks).join(", ")}`;
      throw Object.assign(new TypeError(message), { code: "ERR_INVALID_ARG_VALUE" });
    }
    const key = name as keyof T;
    if (item !== undefined) checked[key] = checks[key](item, name);
  }
  return checked;
}

/** Returns the signal of an object whose only option is `signal`. */
export function signalOption(value: unknown): AbortSignal | undefined {
  return options(value, { signal }).signal;
}

export function wrongType(value: unknown, name: string, expected: string): never {
  const message = `invalid ${name}: expected ${expected}, got ${typeName(value)}`;
  throw Object.assign(new TypeError(message), { code: "ERR_INVALID_ARG_TYPE" });
}

/** Rejects a `Map`, a promise or a signal, which would pass for an empty object. */
function object(value: unknown, name: string): object {
  return typeName(value) === "Object" ? (value as object) : wrongType(value, name, "an object");
}

function typeName(value: unknown): string {
  if (value === null) return "null";
  if (typeof value !== "object") return typeof value;
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}
