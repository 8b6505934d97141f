/** An iterator's last result. As an abort reason, it ends the iterator without an error. */
export const DONE = Object.freeze({ done: true, value: undefined });

/**
 * Returns an iterator over the results of `receive`, up to the first `null`.
 *
 * Unlike an async generator's, its `return` interrupts a pending `next`. It reads nothing ahead, so
 * ending it loses no item.
 */
export function iterate<T>(
  receive: (ended: AbortSignal) => Promise<T | null>,
): AsyncIterableIterator<T> {
  const ended = new AbortController();
  return {
    async next() {
      try {
        const value = await receive(ended.signal);
        return value === null ? DONE : { done: false, value };
      } catch (error) {
        if (error === DONE) return DONE;
        throw error;
      }
    },
    async return() {
      ended.abort(DONE);
      return DONE;
    },
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}
