// Listening to abort signals. Node.js scans all listeners of a signal to add one, so a listener for
// each waiting call would take quadratic time.

/** Options of a call that waits. */
export interface AbortOptions {
  /** Cancels the call, which then rejects with the signal's reason. */
  signal?: AbortSignal | undefined;
}

/** The callbacks of each signal, which share one listener. */
const callbacks = new WeakMap<AbortSignal, Set<() => void>>();

/** Calls `callback` when `signal` aborts, unless the returned function is called first. */
export function onAbort(signal: AbortSignal | undefined, callback: () => void): () => void {
  if (!signal) return () => {};
  const set = callbacks.get(signal) ?? new Set();
  callbacks.set(signal, set.add(callback));
  if (set.size === 1) signal.addEventListener("abort", dispatch);
  return () => {
    if (set.delete(callback) && set.size === 0) signal.removeEventListener("abort", dispatch);
  };
}

function dispatch(this: AbortSignal): void {
  for (const callback of callbacks.get(this) ?? []) callback();
}
