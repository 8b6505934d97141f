// Delivers the Rust library's log records.

import { runInBackground } from "./call.js";
import * as check from "./check.js";
import type * as native from "./native.js";
import { addon } from "./native.js";

const LEVELS = ["error", "warn", "info", "debug"] as const;

/** The severity of a log record. */
export type LogLevel = (typeof LEVELS)[number];

/** A log record. It contains no secret or invitation. */
export interface LogRecord {
  readonly level: LogLevel;
  /** The message and its fields as `key=value`, without control characters. */
  readonly message: string;
  /** The stable name of the event, such as `other_network`, if it has one. */
  readonly event: string | undefined;
  /** The Rust module that logged the record. */
  readonly target: string;
  readonly time: Date;
}

/** Options of {@link configureLogging}. An omitted option keeps its value. */
export interface LoggingOptions {
  /** The lowest level that is logged, in all threads. Initially `warn`. */
  level?: LogLevel | undefined;
  /** Receives the records, instead of stderr. An exception in it is an uncaught exception. */
  onLog?: ((record: LogRecord) => void) | undefined;
}

let onLog = print;
let isForwarding = false;

/**
 * Sets the level and destination of the log, which all nodes of the process share. Each record goes
 * to one of the threads that have started a node or called this function.
 */
export function configureLogging(options: LoggingOptions): void {
  const checked = check.options(options, { level: check.oneOf(LEVELS), onLog: handler });
  onLog = checked.onLog ?? onLog;
  addon.enableLogs(checked.level);
  if (isForwarding) return;
  isForwarding = true;
  process.on("exit", flush);
  void forward();
}

/** Delivers the queued records now. */
function flush(): void {
  for (let record = addon.tryNextLog(); record; record = addon.tryNextLog()) deliver(record);
}

async function forward(): Promise<never> {
  for (;;) {
    const record = await runInBackground(addon.nextLog());
    // Outside this loop, so that an exception doesn't end it.
    queueMicrotask(() => deliver(record));
  }
}

function deliver({ level, message, event, target, time }: native.LogRecord): void {
  onLog({ level, message, event, target, time: new Date(time) });
}

function print({ level, message }: LogRecord): void {
  console.error(`id-discovery ${level}: ${message}`);
}

function handler(value: unknown, name: string): typeof print {
  if (typeof value !== "function") return check.wrongType(value, name, "a function");
  return value as typeof print;
}
