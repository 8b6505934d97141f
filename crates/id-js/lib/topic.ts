import type { AbortOptions } from "./abort.js";
import { run } from "./call.js";
import * as check from "./check.js";
import { DONE, iterate } from "./iterator.js";
import type * as native from "./native.js";

/** A gossip topic. Delivery is best effort: messages may be lost or reordered. */
export class Topic implements AsyncIterable<Buffer>, Disposable {
  readonly #inner: native.Topic;
  readonly #left = new AbortController();

  /** @internal */
  constructor(inner: native.Topic) {
    this.#inner = inner;
  }

  /** Broadcasts a message to the topic's other members. A string is sent as UTF-8. */
  async broadcast(message: string | Uint8Array, options?: AbortOptions): Promise<void> {
    await run(this.#inner.broadcast(check.bytes(message, "message")), check.signalOption(options));
  }

  /** Returns the messages of other members, until this node leaves the topic or the network. */
  messages(options?: AbortOptions): AsyncIterableIterator<Buffer> {
    const signal = check.signalOption(options);
    return iterate((ended) => run(this.#inner.next(), ended, this.#left.signal, signal));
  }

  /** Leaves the topic. */
  leave(): void {
    this.#left.abort(DONE);
    this.#inner.leave();
  }

  [Symbol.asyncIterator](): AsyncIterableIterator<Buffer> {
    return this.messages();
  }

  [Symbol.dispose](): void {
    this.leave();
  }
}
