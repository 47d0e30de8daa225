// Keeps the timers that a program for Workers forgets from changing data, such as a deadline that marks its job as failed. Workers
// cancel them. Here they fire, because a cache or a pool may depend on them, but their calls fail.
//
// A timer is late if it is an interval of a request that has ended, if it fires after that request's time limit, or if a late
// timer has set it. Only the request's own async context is affected, so a job in AsyncLocalStorage.bind is not.
import { settings } from './bindings.js';
import { current, ticks, unattributed } from './lifetime.js';
import { warnRarely } from './warnings.js';

/** @import { Lifetime, Timer } from './lifetime.js' */

const { setTimeout } = globalThis;

/** Code after `await sleep()` has nothing of the timer in its async context. It reaches its call within this many microtasks. */
const turnMicrotasks = 128;

/** A driver sets its timer for reconnecting within this time of the loss of its socket. */
const reconnectMs = 1000;

/** A loop that ignores errors must not block the process. */
const refusalDelayMs = 10;

const remedy = 'clear the timer, or set wrangler.late_calls = true in perigee.toml';

export const refusedCall = `a timer's call was refused, because its request has ended: ${remedy}`;

const refusalWarning = `${refusedCall}. If a limiter runs the jobs of several requests, you can instead wrap each job in AsyncLocalStorage.bind`;

/**
 * Must be called just before a timer's callback runs.
 * @param {Timer} timer
 */
export function noteFiring({ lifetime, kind, setAt, isLate }) {
  if (!lifetime.hasEnded || lifetime === unattributed || !settings.limitsTimers) return;

  const mayReconnect = setAt >= lifetime.endedAt && setAt - lifetime.disconnectedAt <= reconnectMs;
  if (mayReconnect) {
    lifetime.timersCallUntil = Infinity;
    return;
  }

  // A call that has finished leaves its AbortSignal.timeout behind, which says nothing about the request's later work.
  if (kind !== 'signal') lifetime.timersCallUntil = lifetime.limitAt;
  if (isLate || kind === 'interval' || Date.now() >= lifetime.limitAt) void beginLateTurn(lifetime);
}

/**
 * Marks the code that runs now, with the microtasks that follow from it.
 * @param {Lifetime} lifetime
 */
export async function beginLateTurn(lifetime) {
  lifetime.lateTurns++;
  for (let i = 0; i < turnMicrotasks; i++) await undefined;
  lifetime.lateTurns--;
}

/**
 * Reports whether the running code is the work of a late timer. A driver handles a socket's data in the async context that opened
 * the socket, also for later requests, so that context alone proves nothing.
 * @param {Lifetime} lifetime
 */
export function isLateWork(lifetime) {
  if (lifetime.lateTurns > 0) return true;
  if (lifetime.timersCallUntil === Infinity || lifetime.sockets > 0) return false;
  return ticks.getStore()?.timer.lifetime === lifetime || Date.now() >= lifetime.timersCallUntil;
}

/** Must be called for each call of a late timer that fails. */
export const warnOfRefusal = () => warnRarely(refusalWarning);

/** Reports whether the running code must not open a socket. A pool may add one to those that its request has opened. */
export function refusesConnection() {
  const lifetime = current();
  const isRefused = isLateWork(lifetime) && lifetime.sockets === 0;
  if (isRefused) warnOfRefusal();
  return isRefused;
}

/**
 * Rejects after a pause. The code that handles the error is late too.
 * @param {Lifetime} lifetime
 * @returns {Promise<never>}
 */
export function rejectLateCall(lifetime) {
  warnOfRefusal();
  const error = new Error(refusedCall);
  return new Promise((_, reject) => {
    setTimeout(() => {
      void beginLateTurn(lifetime);
      reject(error);
    }, refusalDelayMs);
  });
}
