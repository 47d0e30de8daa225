// Stops the timers that programs for Workers forget, typically in an event stream. A rate limiter or a cache may have set its timer
// in the same request, so the end of that request proves nothing. A timer is forgotten if it keeps writing to one ended stream, or
// if request after request leaves the same timer behind, and each goes on making calls.
import { settings } from './bindings.js';
import { clearTimer, current, running, ticks, timers } from './lifetime.js';
import { warnRarely } from './warnings.js';

/** @import { Lifetime, Timer } from './lifetime.js' */

/** A limiter's interval may take this long to run the jobs that its request has queued. */
const minGraceMs = Math.min(20_000, settings.limitMs);

/** A program is unlikely to have this many busy limiters that were all first used by streams, or by any requests. */
const minStreamPollers = 5;
const minRequestPollers = 100;

/** The first write may stay pending, and the program may react to the error of the second. */
const minFailures = 3;

/** Intervals and loops that neither write nor call are stopped only beyond this number. */
const maxRepeating = 1000;

/** A poller has paused if it has been inactive for three periods and this time. */
const pauseMs = 5000;

const maxLoopTimeouts = 8;

const streamAdvice = 'clear it when its response ends, for example in the cancel method of the stream';

/** Those of loops are found by their request, because code after an await keeps its own context. @type {WeakMap<Timer | Lifetime, Poller>} */
const pollers = new WeakMap();

/** The signatures of the latest timeouts of each request that has ended. @type {WeakMap<Lifetime, string[]>} */
const firedTimeouts = new WeakMap();

/** The pollers that are making calls. @type {Set<Poller>} */
const calling = new Set();

/** The signatures of the timers that the program is known to forget. @type {Set<string>} */
const forgotten = new Set();

/** The request that has got each writer. @type {WeakMap<object, Lifetime>} */
const writerOwners = new WeakMap();

/** @param {Lifetime} lifetime */
const isStream = (lifetime) => lifetime.isEndless || !lifetime.hasClient;

/** A running stream without a timer of its own may be served by a shared one, such as that of its chat room. */
const countListeners = () => [...running.values()].filter((lifetime) => lifetime.isEndless && !lifetime.timers?.size).length;

/**
 * Only the magnitude of the delay counts, because a poller may add jitter, or subtract the time of its work.
 * @param {Timer} timer
 */
const signatureOf = ({ kind, ms, callback }) => `${kind} ${Math.round(Math.log2(ms))} ${Function.prototype.toString.call(callback)}`;

/** An interval of a request that has ended, or a loop that keeps setting the same timeout. */
export class Poller {
  callingSince = 0;
  calledAt = 0;
  isStopped = false;
  /** Its failed writes to each stream. @type {WeakMap<object, { since: number, count: number }>} */
  failures = new WeakMap();
  /** The time of its latest write to the stream of a running request. */
  servedAt = 0;
  /** The time of its latest successful enqueue or send, whose request is unknown. */
  sentAt = 0;

  /** @param {Timer} timer */
  constructor(timer) {
    this.timer = timer;
    this.isOfStream = isStream(timer.lifetime);
    this.signature = signatureOf(timer);
    // A loop may be work that ends by itself, so it has the rest of its request's time limit.
    this.graceMs = timer.kind === 'interval' ? minGraceMs : Math.max(minGraceMs, timer.lifetime.limitAt - Date.now());

    // A loop is recognized only in its third round. If its request has no time left by then, the earlier rounds count too.
    const { endedAt, limitAt } = timer.lifetime;
    if (timer.kind !== 'interval' && limitAt <= Date.now() && Date.now() - endedAt < minGraceMs) {
      this.callingSince = endedAt;
      this.calledAt = Date.now();
    }
  }

  get isServing() {
    return Date.now() - this.servedAt < this.graceMs;
  }

  get hasPaused() {
    return Date.now() - this.calledAt > 3 * this.timer.ms + pauseMs;
  }

  get group() {
    return `${this.isOfStream} ${this.signature}`;
  }

  /** @param {string} reason */
  stop(reason, advice = streamAdvice) {
    this.isStopped = true;
    calling.delete(this);
    if (this.timer.kind === 'interval') clearTimer(this.timer.handle);
    warnRarely(`a repeating timer was stopped, because ${reason}: ${advice}`);
  }
}

/**
 * Runs the callback of a timer, unless it is part of a loop that has been stopped, or that has exceeded its request's time limit.
 * @param {Timer} timer
 * @param {() => unknown} callback
 */
export function fire(timer, callback) {
  const { lifetime, kind } = timer;
  if (!lifetime.hasEnded || kind === 'signal') return callback();
  if (kind === 'interval') return ticks.run(pollerOfInterval(timer), callback);

  // Timeouts that the request itself has set are no loop, even if they are alike, as those of a cache are.
  const isOfRequest = timer.dueAt - timer.ms < lifetime.endedAt;
  if (isOfRequest || tickOf(lifetime)) return callback();

  const signature = signatureOf(timer);
  const loop = pollers.get(lifetime) ?? findLoop(timer, signature);
  const isCutOff = loop?.signature === signature && (loop.isStopped || lifetime.isOverdue);
  return isCutOff ? undefined : callback();
}

/** @param {Timer} timer */
function pollerOfInterval(timer) {
  const poller = pollers.get(timer) ?? new Poller(timer);
  pollers.set(timer, poller);
  return poller;
}

/**
 * A loop may set several timeouts. The first one that repeats stands for it.
 * @param {Timer} timer
 * @param {string} signature
 */
function findLoop(timer, signature) {
  const { lifetime } = timer;
  const earlier = firedTimeouts.get(lifetime) ?? [];
  if (earlier.includes(signature)) pollers.set(lifetime, new Poller(timer));
  else firedTimeouts.set(lifetime, [signature, ...earlier].slice(0, maxLoopTimeouts));
  return pollers.get(lifetime);
}

/** @param {Lifetime} lifetime */
function tickOf(lifetime) {
  const poller = ticks.getStore();
  return poller?.timer.lifetime === lifetime ? poller : undefined;
}

function currentPoller() {
  const lifetime = current();
  if (!lifetime.hasEnded) return undefined;

  const poller = tickOf(lifetime) ?? pollers.get(lifetime);
  return poller?.isStopped ? undefined : poller;
}

/** Records that the running code makes a call, or writes on a socket. */
export function noteCall() {
  const poller = currentPoller();
  if (!poller) return;

  if (poller.hasPaused) poller.callingSince = Date.now();
  poller.calledAt = Date.now();
  calling.add(poller);
}

/** @param {object} stream */
function noteFailedWrite(stream) {
  const poller = currentPoller();
  if (!poller) return;

  const failures = poller.failures.get(stream) ?? { since: Date.now(), count: 0 };
  poller.failures.set(stream, failures);
  failures.count++;

  const isPersistent = failures.count >= minFailures && Date.now() - failures.since >= poller.graceMs;
  if (!isPersistent || poller.isServing) return;

  const mayServeOthers = Date.now() - poller.sentAt < poller.graceMs && countListeners() > 0;
  if (!mayServeOthers) poller.stop('it kept writing to a stream that has ended');
}

export function stopForgottenTimers() {
  for (const poller of calling) {
    if (poller.hasPaused || poller.isServing) calling.delete(poller);
  }

  for (const [name, group] of Map.groupBy(calling, (poller) => poller.group)) {
    const persistent = group.filter(({ calledAt, callingSince, graceMs }) => calledAt - callingSince >= graceMs);
    if (isPile(persistent)) forgotten.add(name);
    if (!forgotten.has(name)) continue;

    for (const poller of group[0].timer.kind === 'interval' ? group : persistent) {
      poller.stop('many requests have left it behind, and it kept making calls');
    }
  }
  limitRepeating();
}

/** @param {Poller[]} group */
function isPile(group) {
  if (group.length < minStreamPollers) return false;
  return group.length - countListeners() >= (group[0].isOfStream ? minStreamPollers : minRequestPollers);
}

/** Stops the oldest intervals or loops of the most frequent kind. */
function limitRepeating() {
  if (timers.size <= maxRepeating) return;

  const repeating = [...new Set([...timers.values()].flatMap((timer) => latePollerOf(timer) ?? []))];
  if (repeating.length <= maxRepeating) return;

  const [largest] = [...Map.groupBy(repeating, ({ signature }) => signature).values()].sort((a, b) => b.length - a.length);
  for (const poller of largest.slice(0, repeating.length - maxRepeating)) {
    poller.stop(`requests have left more than ${maxRepeating} behind`, 'clear it, or share its client between requests');
  }
}

/**
 * Returns the poller of an interval that has outlived its request, or of a loop that has outlived that request's time limit.
 * @param {Timer} timer
 */
function latePollerOf(timer) {
  const { kind, lifetime } = timer;
  if (!lifetime.hasEnded) return undefined;
  if (kind === 'interval') return pollerOfInterval(timer);

  const loop = pollers.get(lifetime);
  const isLate = loop && !loop.isStopped && Date.now() >= lifetime.limitAt;
  return isLate && loop.signature === signatureOf(timer) ? loop : undefined;
}

/**
 * @param {any} prototype
 * @param {string} name
 * @param {(target: object, call: () => any) => unknown} around
 */
function wrapMethod(prototype, name, around) {
  const native = prototype[name];
  prototype[name] = /** @this {object} @param {unknown[]} args */ function (...args) {
    return around(this, () => Reflect.apply(native, this, args));
  };
}

/** @type {Parameters<typeof wrapMethod>[2]} */
function observeFailure(stream, write) {
  try {
    const result = write();
    const poller = currentPoller();
    if (poller) poller.sentAt = Date.now();
    return result;
  } catch (error) {
    noteFailedWrite(stream);
    throw error;
  }
}

for (const { prototype } of [ReadableStreamDefaultController, ReadableByteStreamController]) wrapMethod(prototype, 'enqueue', observeFailure);
wrapMethod(WebSocket.prototype, 'send', observeFailure);

wrapMethod(WritableStream.prototype, 'getWriter', (_, getWriter) => {
  const writer = getWriter();
  writerOwners.set(writer, current());
  return writer;
});

// A write to a TransformStream whose reader is gone may stay pending, so a write has failed until it succeeds.
wrapMethod(WritableStreamDefaultWriter.prototype, 'write', (writer, write) => {
  const poller = currentPoller();
  const owner = poller && writerOwners.get(writer);
  if (!owner) return write();
  if (!owner.hasEnded && owner.isEndless) poller.servedAt = Date.now();
  if (!owner.hasEnded || !isStream(owner)) return write();

  // As in Node.js, a timer that serves several streams gets an error, on which it can remove this one.
  const isStuck = Date.now() - (poller.failures.get(writer)?.since ?? Infinity) >= poller.graceMs / 2;
  noteFailedWrite(writer);
  if (isStuck) return Promise.reject(new TypeError('the response of this stream has ended'));
  return write().then(() => void poller.failures.delete(writer));
});
