import type { AbortOptions } from "./abort.js";
import { run, unwrap } from "./call.js";
import * as check from "./check.js";
import { ConnectionClosedError } from "./errors.js";
import { iterate } from "./iterator.js";
import type * as native from "./native.js";
import { BiStream, RecvStream, SendStream } from "./stream.js";

/** A QUIC connection to a peer. */
export class Connection implements Disposable, AsyncDisposable {
  /** The peer's authenticated node id. */
  readonly peer: string;
  /** The negotiated ALPN protocol. */
  readonly protocol: string;
  readonly #inner: native.Connection;
  readonly #node: native.Discovery;

  /** @internal */
  constructor(inner: native.Connection, node: native.Discovery) {
    this.#node = node;
    this.#inner = inner;
    this.peer = inner.peer();
    this.protocol = inner.protocol();
  }

  /** Opens a bidirectional stream. The peer sees it after the first write. Waits while 100 are open. */
  async openBi(options?: AbortOptions): Promise<BiStream> {
    return new BiStream(await run(this.#inner.openBi(), check.signalOption(options)));
  }

  /** Accepts the next bidirectional stream. */
  async acceptBi(options?: AbortOptions): Promise<BiStream> {
    return new BiStream(await run(this.#inner.acceptBi(), check.signalOption(options)));
  }

  /** Opens a unidirectional stream. Waits while 100 are open. */
  async openUni(options?: AbortOptions): Promise<SendStream> {
    return new SendStream(await run(this.#inner.openUni(), check.signalOption(options)));
  }

  /** Accepts the next unidirectional stream. */
  async acceptUni(options?: AbortOptions): Promise<RecvStream> {
    return new RecvStream(await run(this.#inner.acceptUni(), check.signalOption(options)));
  }

  /** Returns the incoming bidirectional streams, until either side closes the connection. */
  incomingBi(options?: AbortOptions): AsyncIterableIterator<BiStream> {
    const signal = check.signalOption(options);
    return iterate((ended) =>
      run(this.#inner.acceptBi(), ended, signal).then((it) => new BiStream(it), endIfClosed),
    );
  }

  /** Returns the incoming unidirectional streams, until either side closes the connection. */
  incomingUni(options?: AbortOptions): AsyncIterableIterator<RecvStream> {
    const signal = check.signalOption(options);
    return iterate((ended) =>
      run(this.#inner.acceptUni(), ended, signal).then((it) => new RecvStream(it), endIfClosed),
    );
  }

  /** Waits until the connection is closed, and returns a description of the cause. */
  async closed(options?: AbortOptions): Promise<string> {
    return await run(this.#inner.closed(), check.signalOption(options));
  }

  /** Closes the connection immediately with a code and reason. Undelivered data is lost. */
  close(code = 0, reason = ""): void {
    this.#inner.close(check.uint32(code, "code"), check.string(reason, "reason"));
  }

  /**
   * Closes the connection when its peer is lost, so that its streams fail. Otherwise a connection
   * outlasts an outage of up to 30 s.
   */
  closeWhenLost(): void {
    unwrap(this.#node.closeWhenLost(this.#inner));
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }
}

function endIfClosed(error: unknown): null {
  if (error instanceof ConnectionClosedError) return null;
  throw error;
}
