// Turns the addon's calls into promises. `src/call.rs` explains why this thread polls them.

import { clearInterval, setImmediate, setInterval } from "node:timers";
import { onAbort } from "./abort.js";
import * as errors from "./errors.js";
import { addon, type Call, type Failure, type Outcome } from "./native.js";

/** The longest interval that Node.js accepts, in milliseconds. */
const MAX_INTERVAL = 2 ** 31 - 1;

type Signals = (AbortSignal | undefined)[];

/** The function that polls each pending call, by the call's id. */
const pending = new Map<number, () => void>();
const scheduler = new addon.Scheduler((id) => pending.get(id)?.());
let lastId = 0;

/** A timer that keeps the event loop alive while `nHolders` is positive. */
let hold: NodeJS.Timeout | undefined;
let nHolders = 0;

/**
 * Runs a call, and keeps the event loop alive until it ends. Aborting drops the Rust future, and
 * rejects with the signal's reason. A call that has its result resolves even if it is then aborted.
 */
export async function run<T>(call: Call<T>, ...signals: Signals): Promise<T> {
  if (nHolders++ === 0) hold = setInterval(() => {}, MAX_INTERVAL);
  try {
    return await runInBackground(call, ...signals);
  } finally {
    if (--nHolders === 0) clearInterval(hold);
  }
}

/** Runs a call like {@link run}, but lets the process exit meanwhile. */
export async function runInBackground<T>(call: Call<T>, ...signals: Signals): Promise<T> {
  return unwrap(await complete(call, signals));
}

/** Returns the value of an outcome, or throws its failure. */
export function unwrap<T>(outcome: Outcome<T>): T {
  if ("failure" in outcome) throw toError(outcome.failure);
  return outcome.value;
}

function complete<T>(call: Call<T>, signals: Signals): Promise<Outcome<T>> {
  return new Promise((resolve, reject) => {
    const id = nextId();
    const listeners = signals.map((signal) => onAbort(signal, () => fail(signal?.reason)));
    const end = () => {
      pending.delete(id);
      for (const remove of listeners) remove();
      call.cancel();
    };
    const fail = (error: unknown) => {
      end();
      reject(error);
    };
    const poll = (deliver: (outcome: Outcome<T>) => void) => {
      try {
        const outcome = call.poll(scheduler, id);
        if (!outcome) return;
        end();
        deliver(outcome);
      } catch (panic) {
        fail(panic);
      }
    };

    const aborted = signals.find((signal) => signal?.aborted);
    if (aborted) return fail(aborted.reason);
    pending.set(id, () => poll(resolve));
    // Without this turn of the event loop, a peer that keeps data ready would starve all timers.
    poll((outcome) => setImmediate(resolve, outcome));
  });
}

function nextId(): number {
  do lastId = (lastId + 1) >>> 0;
  while (pending.has(lastId));
  return lastId;
}

function toError(failure: Failure): errors.DiscoveryError {
  switch (failure.kind) {
    case "invalid":
      return new errors.InvalidArgumentError(failure.message.replace(/^invalid \w+/, camelCase));
    case "failed":
      return new errors.DiscoveryError(failure.message);
    case "timeout":
      return new errors.TimeoutError(failure.message);
    case "left":
      return new errors.LeftError(failure.message);
    case "not_member":
      return new errors.NotMemberError(failure.message);
    case "peer_lost":
      return new errors.PeerLostError(failure.message);
    case "incomplete_list":
      return new errors.IncompleteListError(failure.message, failure.standing);
    case "closed":
      return new errors.ConnectionClosedError(failure.code ?? undefined, failure.reason);
    case "reset":
      return new errors.StreamResetError(failure.code);
  }
}

/** Spells the name of a setting as in JavaScript. */
function camelCase(text: string): string {
  return text.replace(/_(\w)/g, (_, letter: string) => letter.toUpperCase());
}
