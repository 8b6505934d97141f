import type * as native from "./native.js";

/** Key-value pairs that a node announces. */
export type Tags = Readonly<Record<string, string>>;

/**
 * The state of a peer, as seen by this node. Listed peers are `here` or `suspected`. Gone peers are:
 *
 * - `left` or `lost`, with or without an announced leave;
 * - `out_of_reach` if this node has lost contact with all peers, and may itself be partitioned;
 * - `replaced` if a new identity has taken over the name;
 * - `revoked`, in a `lost` event, if an operator has revoked the peer.
 */
export type PeerState =
  "here" | "suspected" | "out_of_reach" | "lost" | "left" | "replaced" | "revoked";

/** A snapshot of a peer. */
export interface Peer {
  /** The node id, used to connect. */
  readonly id: string;
  /** The announced name. Untrusted: escape it before printing to a terminal. */
  readonly name: string | undefined;
  /** The announced tags, in an object without a prototype. */
  readonly tags: Tags;
  /** The announced program and version. */
  readonly agent: string;
  readonly state: PeerState;
  /** The best IP address for a connection outside iroh, such as plain TCP. */
  readonly ip: string | undefined;
  /** The time at which a gone peer left or was lost. */
  readonly goneSince: Date | undefined;
}

/** A change in the state of a peer. */
export interface PeerEvent {
  /**
   * - `up`: the peer joined, or was already listed at the time of subscription.
   * - `changed`: it changed its name, addresses or tags.
   * - `suspect`: a neighbour suspects that it has failed.
   * - `back`: a suspected or lost peer is alive.
   * - `left`: it left gracefully.
   * - `lost`: it disappeared without announcing its leave.
   */
  readonly kind: "up" | "changed" | "suspect" | "back" | "left" | "lost";
  readonly peer: Peer;
}

/** @internal */
export function toPeer({ id, name, tags, agent, state, ip, goneSince }: native.Peer): Peer {
  return {
    id,
    name,
    // Peers choose the keys. Without a prototype, `__proto__` and `constructor` are plain keys.
    tags: Object.setPrototypeOf(Object.fromEntries(tags), null),
    agent,
    state,
    ip,
    goneSince: goneSince === undefined ? undefined : new Date(goneSince),
  };
}

/** A snapshot of this node's standing in its network. */
export interface Standing {
  readonly state: "joining" | "member" | "alone" | "isolated" | "unlisted" | "expired" | "revoked";
  /** The reason, for people. */
  readonly cause: string;
  /** The next step, if one is needed. */
  readonly advice?: string;
}
