// Records each timer with the request that has set it.
import { AsyncLocalStorage } from 'node:async_hooks';
import { getBuiltinModule } from 'node:process';
import { flags, settings } from './bindings.js';
import { clearImmediate, setLateImmediate } from './immediates.js';
import { noteFiring } from './late.js';
import { activity, clearTimer, current, forgetTimer, parked, timers } from './lifetime.js';
import { fire } from './pollers.js';
import { StartupInterval } from './startup.js';

/** @import { Lifetime, Timer } from './lifetime.js' */

/** workerd allows 10,000 timers in a context. Beyond this number, long timeouts are parked, and share one interval. */
const crowdedTimers = 5000;
const minParkedMs = 1000;
const parkingIntervalMs = 100;

/** A loop of setImmediate is taken for endless if it stays above this rate for limits.timeout. */
const spinsPerSecond = 100;

const { setTimeout: nativeSetTimeout, setInterval: nativeSetInterval, clearTimeout: nativeClear } = globalThis;

/** @type {WeakMap<Lifetime, { since: number, count: number }>} */
const spins = new WeakMap();

/** @type {ReturnType<typeof nativeSetInterval> | undefined} */
let parkingInterval;

/**
 * @param {Function} set
 * @param {TimerKind} kind
 * @param {unknown[]} args
 * @returns {unknown}
 */
function setTimer(set, kind, [callback, ...rest]) {
  if (typeof callback !== 'function') return set(callback, ...rest);

  const isStarting = activity.contexts === 0;
  if (isStarting && kind === 'interval') return new StartupInterval(() => setTimer(set, kind, [callback, ...rest]));

  const lifetime = current();
  const ms = Number(rest[0]) || 0;

  /** @this {unknown} @param {unknown[]} args */
  function run(...args) {
    if (kind === 'interval') timer.dueAt = Date.now() + ms;
    else forgetTimer(handle);

    lifetime.touch();
    activity.runaway ||= lifetime.isRunaway;
    noteFiring(timer);
    return fire(timer, () => Reflect.apply(timer.callback, this, args));
  }

  const handle = set(run, ...rest);
  const setAt = Date.now();
  /** @type {Timer} */
  const timer = { handle, lifetime, kind, callback, ms, setAt, dueAt: setAt + ms, isLate: lifetime.lateTurns > 0 };
  timers.set(handle, timer);
  (lifetime.timers ??= new Set()).add(timer);

  const mayPark = kind !== 'interval' && ms >= minParkedMs && timers.size - parked.size > crowdedTimers;
  lifetime.noteOperation();
  if (mayPark) park(timer, () => run.apply(handle, rest.slice(1)));
  return handle;
}

/** @param {unknown} handle */
function clear(handle) {
  if (handle instanceof StartupInterval) handle.close();
  else clearTimer(handle);
}

/**
 * @param {Timer} timer
 * @param {() => void} run
 */
function park(timer, run) {
  nativeClear(/** @type {number} */ (timer.handle));
  parked.set(timer, AsyncLocalStorage.bind(run));
  parkingInterval ??= nativeSetInterval(runParked, parkingIntervalMs);
}

function runParked() {
  const now = Date.now();
  for (const [timer, run] of parked) {
    // An exception must not affect the other timers, and one of them may clear this one.
    if (timer.dueAt <= now) queueMicrotask(() => parked.has(timer) && run());
  }

  if (parked.size > 0) return;
  nativeClear(parkingInterval);
  parkingInterval = undefined;
}

/**
 * Counts a call of setImmediate. A driver makes those of all requests in the context that has opened its socket.
 * @param {Lifetime} lifetime
 */
function isSpinning(lifetime) {
  if (!lifetime.hasEnded || lifetime.sockets > 0) return false;

  const spin = spins.get(lifetime) ?? { since: Date.now(), count: 0 };
  spins.set(lifetime, spin);
  spin.count++;

  const elapsedMs = Date.now() - spin.since;
  if (elapsedMs < settings.limitMs) return false;
  spins.delete(lifetime);
  return spin.count > spinsPerSecond * elapsedMs / 1000;
}

// A proxy keeps the properties that util.promisify looks for.
const setTimeout = new Proxy(nativeSetTimeout, { apply: (set, _, args) => setTimer(set, 'timeout', args) });
const setInterval = new Proxy(globalThis.setInterval, { apply: (set, _, args) => setTimer(set, 'interval', args) });
const setImmediate = new Proxy(globalThis.setImmediate, {
  apply(set, self, args) {
    const lifetime = current();
    lifetime.noteOperation();
    activity.runaway ||= isSpinning(lifetime);
    if (lifetime.lateTurns > 0 && typeof args[0] === 'function') return setLateImmediate(lifetime, args[0], args.slice(1));
    return Reflect.apply(set, self, args);
  },
});
Object.assign(globalThis, { setTimeout, setInterval, setImmediate, clearTimeout: clear, clearInterval: clear, clearImmediate });

AbortSignal.timeout = (ms) => {
  const controller = new AbortController();
  const abort = () => controller.abort(new DOMException('The operation was aborted due to timeout', 'TimeoutError'));
  setTimer(nativeSetTimeout, 'signal', [abort, ms]);
  return controller.signal;
};

/**
 * @param {number} ms
 * @param {{ signal?: AbortSignal }} [options]
 * @returns {Promise<void>}
 */
function wait(ms, options) {
  return new Promise((resolve, reject) => {
    const signal = options?.signal;
    signal?.throwIfAborted();

    const abort = () => {
      clearTimer(timer);
      reject(signal?.reason);
    };
    const timer = setTimeout(() => {
      signal?.removeEventListener('abort', abort);
      resolve();
    }, ms);
    signal?.addEventListener('abort', abort);
  });
}

Object.getPrototypeOf(Reflect.get(globalThis, 'scheduler')).wait = wait;

/**
 * @param {number} ms
 * @param {unknown} value
 * @param {{ signal?: AbortSignal }} [options]
 */
function resolveAfter(ms, value, options) {
  return wait(ms, options).then(() => value, (cause) => {
    throw Object.assign(new Error('The operation was aborted', { cause }), { name: 'AbortError', code: 'ABORT_ERR' });
  });
}

/** @param {Parameters<typeof resolveAfter>} args */
async function* repeatEvery(...args) {
  for (;;) yield resolveAfter(...args);
}

// At earlier compatibility dates, the modules of Node.js call the global functions instead.
if (flags.enable_nodejs_global_timers) {
  const nodePromises = getBuiltinModule('node:timers/promises');
  Object.assign(getBuiltinModule('node:timers'), { setTimeout, setInterval, clearTimeout: clear, clearInterval: clear });
  Object.assign(nodePromises, { setTimeout: resolveAfter, setInterval: repeatEvery });
  nodePromises.scheduler.wait = wait;
}
