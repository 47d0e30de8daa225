// Gives each timer to the request that has set it.
import { getBuiltinModule } from 'node:process';
import { flags } from './bindings.js';
import { activity, clearTimer, current, forgetTimer, lingering, timerOwners } from './lifetime.js';

/** workerd allows 10,000 timers in a context. Beyond this number, those of ended requests make room. */
const crowdedTimers = 5000;

const nativeSetTimeout = globalThis.setTimeout;

/**
 * @param {Function} set
 * @param {TimerKind} kind
 * @param {unknown[]} args
 */
function setTimer(set, kind, [callback, ...rest]) {
  if (typeof callback !== 'function') return set(callback, ...rest);
  if (timerOwners.size >= crowdedTimers) makeRoom();

  const lifetime = current();
  const timer = set(/** @this {unknown} @param {unknown[]} args */ function (...args) {
    if (lifetime.isExpired) return lifetime.dropTimer(timer);
    if (kind !== 'interval') forgetTimer(timer);
    lifetime.touch();
    activity.runaway ||= lifetime.isRunaway;
    return Reflect.apply(callback, this, args);
  }, ...rest);

  timerOwners.set(timer, lifetime);
  (lifetime.timers ??= new Map()).set(timer, { kind, ms: Number(rest[0] ?? 0) });
  if (!lifetime.admit()) lifetime.dropTimer(timer);
  return timer;
}

function makeRoom() {
  for (const lifetime of lingering) {
    if (timerOwners.size < crowdedTimers) return;
    if (lifetime.sockets === 0 && lifetime.expiresAt < Infinity) lifetime.cancel();
  }
}

// A proxy keeps the properties that util.promisify looks for.
const setTimeout = new Proxy(nativeSetTimeout, { apply: (set, _, args) => setTimer(set, 'timeout', args) });
const setInterval = new Proxy(globalThis.setInterval, { apply: (set, _, args) => setTimer(set, 'interval', args) });
const setImmediate = new Proxy(globalThis.setImmediate, {
  apply(set, self, args) {
    current().tolerate();
    return Reflect.apply(set, self, args);
  },
});
Object.assign(globalThis, { setTimeout, setInterval, setImmediate, clearTimeout: clearTimer, clearInterval: clearTimer });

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
  Object.assign(getBuiltinModule('node:timers'), { setTimeout, setInterval, clearTimeout: clearTimer, clearInterval: clearTimer });
  Object.assign(nodePromises, { setTimeout: resolveAfter, setInterval: repeatEvery });
  nodePromises.scheduler.wait = wait;
}
