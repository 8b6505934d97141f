// Loads the addon, and declares what the Rust in `src/` exports.

import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { UnsupportedPlatformError } from "./errors.js";
import { addonName, addonPackage } from "./platform.js";

export type Failure =
  | { kind: "invalid" | "failed" | "timeout" | "left" | "not_member"; message: string }
  | { kind: "peer_lost"; message: string }
  | { kind: "incomplete_list"; message: string; standing: import("./peer.js").Standing }
  | { kind: "closed"; code: number | null; reason: string }
  | { kind: "reset"; code: number };

export type Outcome<T> = { value: T } | { failure: Failure };

export interface Call<T> {
  poll(scheduler: object, id: number): Outcome<T> | null;
  cancel(): void;
}

export interface Settings {
  network?: string;
  secret?: string;
  invitation?: string;
  name?: string;
  tags?: [string, string][];
  protocols?: string[];
  membersOnly?: boolean;
  peers?: string[];
  dns?: string[];
  mdns?: boolean;
  dht?: boolean;
  relay?: boolean | string[];
  relayToken?: string;
  bind?: string;
  advertise?: string[];
  dataDir?: string;
  observer?: boolean;
  allow?: string[];
  deny?: string[];
  operators?: string[];
  rememberGone?: number;
  failureTimeout?: number;
  joinTimeout?: number;
}

export interface Peer {
  id: string;
  name?: string;
  tags: [string, string][];
  agent: string;
  state: import("./peer.js").PeerState;
  ip?: string;
  goneSince?: number;
}

export interface Event {
  kind: "up" | "changed" | "suspect" | "back" | "left" | "lost";
  peer: Peer;
}

export interface LogRecord {
  level: "error" | "warn" | "info" | "debug";
  target: string;
  message: string;
  event?: string;
  time: number;
}

export interface Discovery {
  id(): string;
  ticket(): Outcome<string>;
  standing(): Outcome<import("./peer.js").Standing>;
  peers(): Outcome<Peer[]>;
  tryPeers(): Outcome<Peer[]>;
  gone(): Outcome<Peer[]>;
  forget(id: string): Call<boolean>;
  joined(timeout?: number): Call<void>;
  find(tags: [string, string][], timeout?: number): Call<Peer>;
  events(): Outcome<{ next(): Call<Event | null> }>;
  setTags(changes: [string, string | null][]): Call<void>;
  setName(name: string | null): Call<void>;
  setAccess(allow: string[] | undefined, deny: string[]): Call<void>;
  connect(id: string, protocol: string): Call<Connection>;
  closeWhenLost(connection: Connection): Outcome<void>;
  accept(): Call<Connection | null>;
  joinTopic(topic: Uint8Array, tag: string): Outcome<Topic>;
  leave(): Call<void>;
}

export interface Connection {
  peer(): string;
  protocol(): string;
  openBi(): Call<[SendStream, RecvStream]>;
  acceptBi(): Call<[SendStream, RecvStream]>;
  openUni(): Call<SendStream>;
  acceptUni(): Call<RecvStream>;
  closed(): Call<string>;
  close(code: number, reason: string): void;
}

export interface SendStream {
  writeAll(data: Uint8Array): Call<void>;
  finish(): Call<void>;
  reset(code: number): Call<void>;
}

export interface RecvStream {
  read(limit: number): Call<Buffer | null>;
  stop(code: number): Call<void>;
}

export interface Topic {
  broadcast(message: Uint8Array): Call<void>;
  next(): Call<Buffer | null>;
  leave(): void;
}

interface Addon {
  Discovery: abstract new () => Discovery;
  Scheduler: new (wake: (id: number) => void) => object;
  version(): string;
  start(settings: Settings): Call<Discovery>;
  leaveAll(): void;
  enableLogs(level?: LogRecord["level"]): void;
  nextLog(): Call<LogRecord>;
  tryNextLog(): LogRecord | null;
}

export const addon = load();

/** Returns the addon that a build from source includes, or else that of the platform's package. */
function locate(): string | undefined {
  const included = join(__dirname, addonName());
  try {
    if (existsSync(included)) return included;
    const name = addonPackage();
    return name && require.resolve(name);
  } catch {
    return undefined;
  }
}

function load(): Addon {
  const path = locate();
  const platform = `${process.platform}-${process.arch}`;
  const advice = "build the package there, with `npm ci && npm pack` in the source's crates/id-js";
  if (!path) {
    const found = readdirSync(__dirname).filter((name) => name.endsWith(".node"));
    const problem = `has no addon for ${platform} (found: ${found.join(", ") || "none"})`;
    const install = "reinstall it with its optional dependencies";
    throw new UnsupportedPlatformError(`id-discovery ${problem}: ${install}, or ${advice}`);
  }
  try {
    return require(path);
  } catch (cause) {
    const problem = `cannot load its addon on this ${platform} system, whose C library may differ`;
    throw new UnsupportedPlatformError(`id-discovery ${problem}: ${advice}`, { cause });
  }
}
