// QUIC streams as Node.js streams.

import { Duplex, Readable, Writable } from "node:stream";
import { run } from "./call.js";
import * as check from "./check.js";
import { ConnectionClosedError } from "./errors.js";
import type * as native from "./native.js";

/** The size of a stream's buffers, and of the largest chunk read. Origin: Python's read size. */
const CHUNK_SIZE = 1 << 18;

type Callback = (error?: Error | null) => void;

/**
 * A bidirectional stream. Each direction ends on its own.
 *
 * `finish` is emitted once the peer has received all data. Destroying the stream earlier resets it,
 * so the peer never mistakes a part for the whole.
 */
export class BiStream extends Duplex {
  readonly #halves: Halves;

  /** @internal */
  constructor([send, recv]: [native.SendStream, native.RecvStream]) {
    const halves = new Halves({ send, recv });
    super({ ...halves.writable(send), ...halves.readable(recv) });
    this.#halves = halves;
  }

  /** Destroys the stream. The peer gets a `StreamResetError` with `code`. */
  reset(code = 0): void {
    this.#halves.setCode(code);
    this.destroy();
  }

  /**
   * Iterates over the received chunks. Unlike a plain `Duplex`, the stream remains writable after
   * their end, so that a response can follow. Leaving the loop early destroys it.
   */
  override async *[Symbol.asyncIterator](): AsyncGenerator<Buffer, undefined> {
    try {
      yield* this.iterator({ destroyOnReturn: false });
    } finally {
      if (!this.readableEnded) this.destroy();
    }
  }
}

/** An outgoing unidirectional stream, which finishes and resets like a {@link BiStream}. */
export class SendStream extends Writable {
  readonly #halves: Halves;

  /** @internal */
  constructor(send: native.SendStream) {
    const halves = new Halves({ send });
    super(halves.writable(send));
    this.#halves = halves;
  }

  /** Destroys the stream. The peer gets a `StreamResetError` with `code`. */
  reset(code = 0): void {
    this.#halves.setCode(code);
    this.destroy();
  }
}

/** An incoming unidirectional stream. It ends without an error only if the peer finished it. */
export class RecvStream extends Readable {
  readonly #halves: Halves;

  /** @internal */
  constructor(recv: native.RecvStream) {
    const halves = new Halves({ recv });
    super(halves.readable(recv));
    this.#halves = halves;
  }

  /** Destroys the stream. The peer gets a `StreamResetError` with `code`. */
  stop(code = 0): void {
    this.#halves.setCode(code);
    this.destroy();
  }
}

/** The native halves of one stream, and the stream options that drive them. */
class Halves {
  readonly #destroyed = new AbortController();
  #code = 0;

  constructor(private readonly halves: { send?: native.SendStream; recv?: native.RecvStream }) {}

  /** Sets the code that the peer receives if the stream is destroyed before its end. */
  setCode(code: number): void {
    this.#code = check.uint32(code, "code");
  }

  writable(send: native.SendStream) {
    const { signal } = this.#destroyed;
    const complete = (call: native.Call<void>, callback: Callback) => {
      run(call, signal).then(() => callback(), callback);
    };
    return {
      highWaterMark: CHUNK_SIZE,
      write: (chunk: Buffer, _encoding: string, callback: Callback) =>
        complete(send.writeAll(chunk), callback),
      writev: (chunks: { chunk: Buffer }[], callback: Callback) =>
        complete(send.writeAll(Buffer.concat(chunks.map(({ chunk }) => chunk))), callback),
      final(this: Writable, callback: Callback) {
        const isRequest = this instanceof Duplex && !this.readableEnded;
        complete(send.finish(), (error) => {
          // The response can arrive before the acknowledgement of the request's end.
          const isAnswered = isRequest && this instanceof Duplex && this.readableEnded;
          const isLocal = error instanceof ConnectionClosedError && error.closeCode === undefined;
          if (isAnswered && isLocal) this.destroy();
          else callback(error);
        });
      },
      destroy: this.#destroy,
    };
  }

  readable(recv: native.RecvStream) {
    const { signal } = this.#destroyed;
    return {
      highWaterMark: CHUNK_SIZE,
      read(this: Readable) {
        run(recv.read(CHUNK_SIZE), signal).then(
          (chunk) => this.push(chunk),
          (error) => this.destroy(error),
        );
      },
      destroy: this.#destroy,
    };
  }

  /** Cancels pending calls, then resets and stops the halves. Neither affects a completed half. */
  readonly #destroy = (error: Error | null, callback: Callback): void => {
    this.#destroyed.abort(error ?? undefined);
    const { send, recv } = this.halves;
    const calls = [send?.reset(this.#code), recv?.stop(this.#code)];
    Promise.all(calls.map((call) => call && run(call))).then(() => callback(error), callback);
  };
}
