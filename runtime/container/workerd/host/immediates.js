// Runs the immediates of late timers (late.js). Some drivers write their commands only in an immediate, together with those that
// other requests have added by then, which must not be refused. So such an immediate runs before any other event.
import { beginLateTurn } from './late.js';

/** @import { Lifetime } from './lifetime.js' */

const { setImmediate: nativeSet, clearImmediate: nativeClear } = globalThis;

/** The immediates of late timers that have neither run nor been cleared. @type {WeakSet<object>} */
const pending = new WeakSet();

/** The number of immediates that have run early, and whose microtasks are running. */
let earlyTurns = 0;

/**
 * @param {Lifetime} lifetime
 * @param {Function} callback
 * @param {unknown[]} args
 */
export function setLateImmediate(lifetime, callback, args) {
  const handle = nativeSet(() => {
    void beginLateTurn(lifetime);
    run();
  });
  pending.add(handle);

  function run() {
    if (!pending.has(handle)) return;

    clearImmediate(handle);
    Reflect.apply(callback, handle, args);
  }

  // A loop of immediates must still let other events run.
  if (earlyTurns === 0) void runEarly(lifetime, run);
  return handle;
}

/** @param {ReturnType<typeof nativeSet>} handle */
export function clearImmediate(handle) {
  pending.delete(handle);
  nativeClear(handle);
}

/**
 * Runs a callback after the microtasks of the current turn.
 * @param {Lifetime} lifetime
 * @param {() => void} callback
 */
async function runEarly(lifetime, callback) {
  await beginLateTurn(lifetime);

  earlyTurns++;
  queueMicrotask(callback);
  await beginLateTurn(lifetime);
  earlyTurns--;
}
