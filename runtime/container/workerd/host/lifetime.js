// All requests share one context of workerd, which therefore cleans up after none of them. Timers and calls belong to the process, as
// in Node.js, because other requests may depend on them.
import { AsyncLocalStorage } from 'node:async_hooks';
import { canceledCall } from './warnings.js';

const { clearTimeout } = globalThis;

/** Code that attempts this many operations after its time limit is stopped together with the process. */
const maxOverruns = 20;

const maxBodies = 64;

/** Background work that has ended this shortly before the end of an overdue request was cut off by the script. */
const cutOffMs = 1000;

/** The requests that have not ended, by token, oldest first. @type {Map<string, Lifetime>} */
export const running = new Map();

/** The pending timers by their handles, oldest first. @type {Map<unknown, Timer>} */
export const timers = new Map();

/** Those that workerd does not know, with the functions that run them (timers.js). @type {Map<Timer, () => void>} */
export const parked = new Map();

/** @type {AsyncLocalStorage<Lifetime>} */
export const lifetimes = new AsyncLocalStorage();

/** The poller whose interval has started the running code. @type {AsyncLocalStorage<import('./pollers.js').Poller>} */
export const ticks = new AsyncLocalStorage();

export const activity = { contexts: 0, lastId: 0, lateCalls: 0, ranLate: false, runaway: false, usesTmp: false };

export const ignore = () => {};

/**
 * @typedef {object} Timer
 * @property {unknown} handle
 * @property {Lifetime} lifetime
 * @property {TimerKind} kind
 * @property {Function} callback
 * @property {number} ms
 * @property {number} dueAt
 * @property {number} setAt
 * @property {boolean} isLate set if a late timer has set it (late.js)
 */

/** One request with all that it has started. It ends with its response, WebSocket and background work. */
export class Lifetime {
  id = ++activity.lastId;
  token = '-';
  activeAt = Date.now();
  endedAt = 0;
  /** The end of its time limit, once it has ended. */
  limitAt = 0;
  hasEnded = false;
  hasClient = true;
  /** Set for an event stream and a WebSocket. */
  isEndless = false;
  hasSucceeded = false;
  /** Set if its handler or background work was still running at the time limit. */
  isOverdue = false;
  overruns = 0;

  /** The request's signal, if it must not abort calls. @type {AbortSignal | undefined} */
  ignoredSignal;
  /** Set until the handler has returned. @type {{ request: Request, respond(response: Response): void } | undefined} */
  handler;
  /** The pending promises of waitUntil. */
  work = 0;
  workEndedAt = 0;
  /** The calls that have no response yet. */
  calls = 0;
  /** The calls that have ended. Each may have read under a lease. */
  answers = 0;
  /** The number of those whose reads are known to be proved. */
  provedAnswers = 0;
  /** The sockets that it has opened and that are still open. */
  sockets = 0;
  /** Set once one of them has been closed as forgotten. */
  hasLostSocket = false;
  /** See noteDisconnect. */
  disconnectedAt = 0;
  /** The number of its late timers whose microtasks are running (late.js). */
  lateTurns = 0;
  /** The time until which the work of its timers may make calls, once one has fired after its end. */
  timersCallUntil = Infinity;
  /** @type {Set<Timer> | undefined} */
  timers;
  /** The bodies of its calls that it may never read. @type {ReadableStream[]} */
  bodies = [];
  /** Cancels its calls. @type {AbortController | undefined} */
  controller;

  /** Reports whether its handler or its background work is still running. */
  get isHandling() {
    return this.handler !== undefined || this.work > 0;
  }

  get isRunaway() {
    return this.overruns > maxOverruns;
  }

  /** Reports whether it waits for something that will end by itself, which an interval does not. */
  get isWaiting() {
    return this.work + this.calls > 0 || [...(this.timers ?? [])].some(({ kind }) => kind !== 'interval');
  }

  /** Records that its code runs. */
  touch() {
    this.activeAt = Date.now();
    activity.ranLate ||= this.hasEnded;
  }

  /** Records that its code begins an operation. None is refused, because other requests may depend on it. */
  noteOperation() {
    this.touch();

    // An interval is not the overdue handler. It may serve other requests, and pollers.js stops it if it is forgotten.
    if (this.isOverdue && !ticks.getStore()) this.overruns++;
    activity.runaway ||= this.isRunaway;
  }

  /** @param {number} remainingMs the rest of its time limit */
  end(remainingMs) {
    this.hasEnded = true;
    this.endedAt = Date.now();
    this.limitAt = this.endedAt + remainingMs;
    this.isOverdue = remainingMs === 0 && (this.isHandling || this.endedAt - this.workEndedAt < cutOffMs);
    activity.lateCalls += this.calls;
    this.discardBodies();

    if (!this.isOverdue) return;
    this.controller?.abort(new Error(canceledCall));
    this.controller = undefined;
  }

  /** Records the loss of a socket that may be a pool's. Its driver connects again in this request's async context. */
  noteDisconnect() {
    this.disconnectedAt = Date.now();
    this.timersCallUntil = Infinity;
  }

  /** @param {ReadableStream} body */
  noteBody(body) {
    if (this.hasEnded) return; // the call is a job of another request

    // A request that lasts for days must not keep all of its bodies. The garbage collector closes the earlier ones.
    if (this.bodies.push(body) > maxBodies) this.bodies.shift();
  }

  /** An unread body would occupy its connection until the next garbage collection. */
  discardBodies() {
    for (const body of this.bodies.splice(0)) {
      if (!body.locked) body.cancel().catch(ignore);
    }
  }
}

/** Owns the operations of the few callbacks for which workerd keeps no async context. */
export const unattributed = Object.assign(new Lifetime(), { hasEnded: true });

export const current = () => lifetimes.getStore() ?? unattributed;

/** @param {unknown} handle */
export function forgetTimer(handle) {
  const timer = timers.get(handle);
  if (!timer) return;

  timer.lifetime.timers?.delete(timer);
  parked.delete(timer);
  timers.delete(handle);
}

/** @param {unknown} handle */
export function clearTimer(handle) {
  forgetTimer(handle);
  clearTimeout(/** @type {number} */ (handle));
}
