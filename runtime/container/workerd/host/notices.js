// Only the node sees when a response is complete, or when its client has left. Its side is process/v8notices.go.
import { Response, settings } from './bindings.js';
import { connections } from './connections.js';
import { collectGarbage } from './garbage.js';
import { activity, forgetTimer, running, timers } from './lifetime.js';
import { stopForgottenTimers } from './pollers.js';
import { closeSurplusConnections } from './surplus.js';
import { deleteFiles } from './tmp.js';

/** @import { Lifetime } from './lifetime.js' */

/** A handler hangs if it has had nothing to wait for during this time. */
const hangMs = Math.min(10_000, settings.limitMs / 2);

/** This limits the memory that ended requests occupy. */
const maxHanging = 100;

/** Looking at every timer takes too long for each notice. */
const reviewIntervalMs = 500;

/** A timer that is this late has been cleared without clearTimeout, for example by its method close. */
const maxLatenessMs = 60_000;

const hangMessage = 'the handler awaited a promise that did not settle, without any pending I/O or timer';

/** The requests that have ended for the node, with the rest of their time. @type {Map<string, number>} */
const ending = new Map();

/** The handlers that hang. One that returns after all no longer counts. @type {Set<Lifetime>} */
const hanging = new Set();

let reviewedAt = 0;

/** @param {Notice} notice */
export function applyNotice({ calling = [], left = [], timedOut = [], ended = {}, collect }) {
  // Global variables outlive a context that workerd has destroyed, but their sockets and timers are unusable.
  if (activity.contexts > 1) return { lostContext: true };

  const callers = new Set(calling.map((token) => running.get(token)));
  const isSocketBusy = [...connections].some((connection) => connection.awaitsReply && connection.mayBeInUse);
  for (const token of [...left, ...timedOut]) {
    const lifetime = running.get(token);
    if (!lifetime?.hasClient) continue;

    lifetime.hasClient = false;
    lifetime.ignoredSignal?.dispatchEvent(new Event('perigee-left')); // for js/v8/client-signal.ts
  }
  if (Date.now() - reviewedAt >= reviewIntervalMs) {
    reviewedAt = Date.now();
    forgetClearedTimers();
    stopForgottenTimers();
    findHanging(callers, isSocketBusy);
  }

  /** @param {Lifetime} [lifetime] */
  const isWorking = (lifetime) => lifetime && (lifetime.handler || lifetime.isWaiting || callers.has(lifetime) || awaitsSocket(lifetime));
  const finished = [...left.filter((token) => !isWorking(running.get(token))), ...timedOut.filter((token) => !running.get(token)?.work)];

  for (const [token, remainingMs] of Object.entries(ended)) ending.set(token, remainingMs);
  endRequests();
  closeSurplusConnections();
  if (collect) collectGarbage();

  const { ranLate, usesTmp } = activity;
  const runaway = activity.runaway || [...connections].some(isStranded);
  activity.ranLate = false;
  const mayRun = timers.size + activity.lateCalls + connections.size > 0;
  return { finished, hanging: hanging.size, runaway, usesTmp, ranLate: ranLate || ending.size > 0, mayRun };
}

/** @param {Lifetime} lifetime */
const awaitsSocket = (lifetime) => [...connections].some((connection) => connection.awaitsReply && connection.lastWriter === lifetime);

/**
 * A handler that is stuck beyond its time limit may never end its transaction, nor return its socket to the pool.
 * @param {import('./connections.js').Connection} connection
 */
function isStranded({ lastWriter, awaitsReply, usedAt }) {
  const wasStopped = lastWriter.isOverdue && lastWriter.handler !== undefined;
  return wasStopped && !awaitsReply && Date.now() - Math.max(usedAt, lastWriter.endedAt) >= hangMs;
}

function endRequests() {
  for (const [token, remainingMs] of ending) {
    const lifetime = running.get(token);
    if (lifetime?.work && remainingMs > 0) continue; // the node has not heard of this work yet

    ending.delete(token);
    running.delete(token);
    if (!lifetime) continue;

    lifetime.end(remainingMs);
    deleteFiles(lifetime);

    // No timer has woken it in all of its time, so the one that findHanging has seen was not a limiter's.
    const hasHung = lifetime.isOverdue && lifetime.handler && Date.now() - lifetime.activeAt >= hangMs;
    if (hasHung && hanging.size < maxHanging) hanging.add(lifetime);
  }
}

function forgetClearedTimers() {
  const now = Date.now();
  for (const { handle, dueAt } of timers.values()) {
    if (now - dueAt > maxLatenessMs) forgetTimer(handle);
  }
}

/** Returns the ID of the first request that has ended and left a timer, for example that of a rate limiter. */
function firstWithLateTimer() {
  let first = Infinity;
  for (const { kind, lifetime } of timers.values()) {
    if (kind !== 'signal' && lifetime.hasEnded) first = Math.min(first, lifetime.id);
  }
  return first;
}

/**
 * @param {Set<Lifetime | undefined>} callers the requests for which the node has a call in progress
 * @param {boolean} isSocketBusy
 */
function findHanging(callers, isSocketBusy) {
  const now = Date.now();
  for (const lifetime of hanging) {
    if (!lifetime.handler || now - lifetime.activeAt < hangMs) hanging.delete(lifetime);
  }

  // A request may wait for a pool, or for a lock or a cached promise of an earlier request.
  let mayProceed = isSocketBusy || activity.lateCalls > 0;
  const timerId = firstWithLateTimer();
  for (const lifetime of running.values()) {
    const { handler } = lifetime;
    mayProceed ||= lifetime.calls > 0;
    if (!handler) continue;

    mayProceed ||= callers.has(lifetime) || Boolean(lifetime.timers?.size);
    const mayReceive = lifetime.sockets > 0 || (lifetime.hasClient && Boolean(handler.request.body));
    if (mayProceed || mayReceive) lifetime.activeAt = now;
    if (timerId < lifetime.id) continue;

    const silenceMs = now - lifetime.activeAt;
    if (silenceMs >= hangMs && hanging.size < maxHanging) hanging.add(lifetime);
    if (silenceMs >= settings.limitMs && connections.size === 0) {
      handler.respond(new Response(null, { status: 500, headers: { 'perigee-call': `done ${encodeURIComponent(hangMessage)}` } }));
    }
  }
}
