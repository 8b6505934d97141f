import { isMainThread } from "node:worker_threads";
import type { AbortOptions } from "./abort.js";
import { run, unwrap } from "./call.js";
import * as check from "./check.js";
import { Connection } from "./connection.js";
import { iterate } from "./iterator.js";
import { configureLogging } from "./log.js";
import type * as native from "./native.js";
import { addon } from "./native.js";
import { type AccessList, type StartOptions, startOptions, type WaitOptions } from "./options.js";
import { type Peer, type PeerEvent, type Standing, type Tags, toPeer } from "./peer.js";
import { Topic } from "./topic.js";

const WAIT_OPTIONS = { timeout: check.milliseconds, signal: check.signal };

/** The nodes of this thread that have not left. Garbage collection must not end them. */
const running = new Set<native.Discovery>();

// The nodes of a worker thread leave when its objects are finalized, also after `terminate`.
if (isMainThread) process.on("exit", () => addon.leaveAll());

/**
 * A node of a network. It runs on threads of its own until `leave` is called or its thread exits.
 *
 * A pending call keeps the process alive. The node by itself does not.
 */
export class Discovery implements AsyncDisposable {
  /** This node's id. */
  readonly id: string;
  readonly #inner: native.Discovery;

  private constructor(inner: native.Discovery) {
    if (!(inner instanceof addon.Discovery)) throw new TypeError("use Discovery.start()");
    this.#inner = inner;
    this.id = inner.id();
    running.add(inner);
  }

  /**
   * Starts a node and joins its network. A wrong secret or ticket is not an error here: `joined`
   * times out, and the log has a warning.
   */
  static async start(options: StartOptions): Promise<Discovery> {
    const { signal, ...settings } = startOptions(options);
    configureLogging({});
    return new Discovery(await run(addon.start(settings), signal));
  }

  /** Returns a ticket for joining through this node. It does not contain the secret. */
  ticket(): string {
    return unwrap(this.#inner.ticket());
  }

  /** Returns this node's standing, such as joining, member, isolated or revoked. */
  standing(): Standing {
    return unwrap(this.#inner.standing());
  }

  /** Returns the listed peers, including suspected ones, even if the list is incomplete. */
  peers(): Peer[] {
    return unwrap(this.#inner.peers()).map(toPeer);
  }

  /**
   * Returns the same as `peers`, if that list is complete. Throws an `IncompleteListError` while
   * this node is joining or isolated, or has lost its membership.
   */
  tryPeers(): Peer[] {
    return unwrap(this.#inner.tryPeers()).map(toPeer);
  }

  /** Returns the peers that have left, are lost or are out of reach; see `rememberGone`. */
  gone(): Peer[] {
    return unwrap(this.#inner.gone()).map(toPeer);
  }

  /** Removes a peer from `gone`, and returns whether it was there. */
  async forget(peer: Peer | string, options?: AbortOptions): Promise<boolean> {
    return await run(this.#inner.forget(idOf(peer)), check.signalOption(options));
  }

  /** Waits until this node has met a peer and received its peer list. */
  async joined(options?: WaitOptions): Promise<void> {
    const { timeout, signal } = check.options(options, WAIT_OPTIONS);
    await run(this.#inner.joined(timeout), signal);
  }

  /**
   * Waits for a peer that has all of `tags`. Prefers a healthy peer to a suspected one. `name` also
   * matches the name of a peer without such a tag.
   */
  async find(tags: Tags, options?: WaitOptions): Promise<Peer> {
    const { timeout, signal } = check.options(options, WAIT_OPTIONS);
    const wanted = check.entries(check.string)(tags, "tags");
    return toPeer(await run(this.#inner.find(wanted, timeout), signal));
  }

  /** Subscribes to peer events, starting with `up` for each listed peer, until this node leaves. */
  events(options?: AbortOptions): AsyncIterableIterator<PeerEvent> {
    const signal = check.signalOption(options);
    const events = unwrap(this.#inner.events());
    return iterate(async (ended) => {
      const event = await run(events.next(), ended, signal);
      return event && { kind: event.kind, peer: toPeer(event.peer) };
    });
  }

  /**
   * Updates the given tags and keeps the others. `null` removes a tag. The first updates are
   * announced immediately, further ones every six seconds.
   */
  async setTags(tags: Record<string, string | null>, options?: AbortOptions): Promise<void> {
    const changes = check.entries(stringOrNull)(tags, "tags");
    await run(this.#inner.setTags(changes), check.signalOption(options));
  }

  /** Changes the announced name. `null` removes it. */
  async setName(name: string | null, options?: AbortOptions): Promise<void> {
    await run(this.#inner.setName(stringOrNull(name, "name")), check.signalOption(options));
  }

  /** Replaces the access list, and closes the connections of nodes that it refuses. */
  async setAccess(access: AccessList, options?: AbortOptions): Promise<void> {
    const { allow, deny } = check.options(access, { allow: check.strings, deny: check.strings });
    await run(this.#inner.setAccess(allow, deny ?? []), check.signalOption(options));
  }

  /** Connects to a peer, given as a `Peer` or a node id. Fails once the peer is lost. */
  async connect(
    peer: Peer | string,
    protocol: string,
    options?: AbortOptions,
  ): Promise<Connection> {
    const connecting = this.#inner.connect(idOf(peer), check.string(protocol, "protocol"));
    return new Connection(await run(connecting, check.signalOption(options)), this.#inner);
  }

  /**
   * Returns the incoming connections for `protocols`, until this node leaves. Connections that
   * arrive while no iterator waits are queued for the next one. Without `protocols`, it ends at once.
   */
  accept(options?: AbortOptions): AsyncIterableIterator<Connection> {
    const signal = check.signalOption(options);
    return iterate(async (ended) => {
      const connection = await run(this.#inner.accept(), ended, signal);
      return connection && new Connection(connection, this.#inner);
    });
  }

  /** Joins the gossip topic with this 32-byte id, through the peers with `tag`: `key[=value]`. */
  joinTopic(topic: string | Uint8Array, tag: string): Topic {
    const joined = this.#inner.joinTopic(check.bytes(topic, "topic"), check.string(tag, "tag"));
    return new Topic(unwrap(joined));
  }

  /** Announces the leave and closes all connections. Aborting ends only the wait for that. */
  async leave(options?: AbortOptions): Promise<void> {
    await run(this.#inner.leave(), check.signalOption(options));
    running.delete(this.#inner);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.leave();
  }
}

function idOf(peer: Peer | string): string {
  const id: unknown = typeof peer === "object" ? peer?.id : peer;
  return typeof id === "string" ? id : check.wrongType(peer, "peer", "a Peer or a node id");
}

function stringOrNull(value: unknown, name: string): string | null {
  if (value === null || typeof value === "string") return value;
  return check.wrongType(value, name, "a string or null");
}
