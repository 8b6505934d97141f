import { existsSync } from "node:fs";
import { homedir } from "node:os";
import type { AbortOptions } from "./abort.js";
import * as check from "./check.js";
import type * as native from "./native.js";
import type { Tags } from "./peer.js";

/** One string, or several. */
export type Strings = string | readonly string[];

/** Options of `Discovery.start`. It needs `network`, `invitation`, or the `dataDir` of an earlier run. */
export interface StartOptions extends AbortOptions, AccessList {
  /** The network name. Nodes with the same name and secret find each other. */
  network?: string | undefined;
  /** The shared secret. If the option is absent, the name is enough to join. */
  secret?: string | undefined;
  /** An invitation from `id-cli invite` or `id-cli ticket --with-secret`. */
  invitation?: string | undefined;
  /** The node name announced to peers. */
  name?: string | undefined;
  /** The tags announced to peers. */
  tags?: Tags | undefined;
  /** The ALPN protocols that `accept` returns connections for. */
  protocols?: Strings | undefined;
  /** Whether connections and gossip topics are limited to members of the network. Defaults to true. */
  membersOnly?: boolean | undefined;
  /** Bootstrap peers: tickets, ids, or `[id@]host:port`. */
  peers?: Strings | undefined;
  /** DNS names whose TXT, SRV or address records name bootstrap peers, each `name[:port]`. */
  dns?: Strings | undefined;
  /** Whether to find peers in the local network by mDNS. Defaults to true, except on loopback. */
  mdns?: boolean | undefined;
  /** Whether to find peers through the BitTorrent DHT. By default only an open network does. */
  dht?: boolean | undefined;
  /**
   * The relays that reach nodes behind NAT: URLs, `true` for the public ones of n0, or `false` for
   * none. By default an open network uses n0's, and an invited node the relays that its invitation
   * names, or else the network's hubs. A node with only a `secret` uses none.
   */
  relay?: boolean | Strings | undefined;
  /** The token that the relays at the given URLs require. */
  relayToken?: string | undefined;
  /** The socket address to bind, such as `127.0.0.1:0` in a test. Defaults to all interfaces. */
  bind?: string | undefined;
  /** External addresses of this node, each `host[:port]`, such as a published container port. */
  advertise?: Strings | undefined;
  /** A directory that keeps the node's id, its peers and the network's secrets across restarts. */
  dataDir?: string | undefined;
  /** Whether to list peers without being listed. */
  observer?: boolean | undefined;
  /** The keys that may change the secret, from `id-cli secret status`. Invited nodes need none. */
  operators?: Strings | undefined;
  /** How long `gone` lists a peer that left or was lost, in milliseconds. Defaults to 72 hours. */
  rememberGone?: number | undefined;
  /** About how long a node may be unresponsive until it is lost: 1000 to 600,000 ms, default 5000. */
  failureTimeout?: number | undefined;
  /** How long to wait for a member to accept the invitation, in milliseconds. Defaults to 60,000. */
  joinTimeout?: number | undefined;
}

/** The nodes that may connect to this one. */
export interface AccessList {
  /** The ids of the only nodes that are accepted. By default, all are. */
  allow?: Strings | undefined;
  /** The ids of nodes that are refused. */
  deny?: Strings | undefined;
}

/** Options of a call that waits for peers. */
export interface WaitOptions extends AbortOptions {
  /** Milliseconds after which the call rejects with a `TimeoutError`. By default there is no limit. */
  timeout?: number | undefined;
}

/**
 * Checks the types of {@link StartOptions}.
 *
 * @internal
 */
export function startOptions(options: unknown): native.Settings & AbortOptions {
  const checked = check.options(options, {
    network: check.string,
    secret: check.string,
    invitation: check.string,
    name: check.string,
    tags: check.entries(check.string),
    protocols: check.strings,
    membersOnly: check.boolean,
    peers: check.strings,
    dns: check.strings,
    mdns: check.boolean,
    dht: check.boolean,
    relay: (value, name) => (typeof value === "boolean" ? value : check.strings(value, name)),
    relayToken: check.string,
    bind: check.string,
    advertise: check.strings,
    dataDir: (value, name) => expandHome(check.string(value, name)),
    observer: check.boolean,
    allow: check.strings,
    deny: check.strings,
    operators: check.strings,
    rememberGone: check.milliseconds,
    failureTimeout: check.milliseconds,
    joinTimeout: check.milliseconds,
    signal: check.signal,
  });
  // An unset variable, as in `secret: process.env.SECRET`, must not select the open network.
  if (checked.network && checked.secret === undefined && checked.invitation === undefined) {
    for (const name of ["secret", "invitation"]) {
      if (Object.hasOwn(options ?? {}, name)) check.wrongType(undefined, name, "a string");
    }
  }
  return checked;
}

/** Expands a leading `~`, unless the path exists as it is: it may hold an identity. */
function expandHome(path: string): string {
  return existsSync(path) ? path : path.replace(/^~(?=$|[/\\])/, () => homedir());
}
