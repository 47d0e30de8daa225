// Timers. The engine's own fire in the order of their creation when several are due, end the request if a callback
// throws, and do not exist during startup. This queue keeps one engine timer set for its earliest entry.
import { host } from '../host.ts';
import { asyncContext, runInFrame, type Frame } from '../runtime/async-context.ts';
import { timerFrame } from '../runtime/event-scope.ts';
import { uncaught } from '../runtime/console.ts';
import { engineClearTimeout, engineQueueMicrotask, engineSetTimeout, instance, nodeSettings, jobs } from '../runtime/engine.ts';
import { runTicks, ticks } from '../runtime/ticks.ts';
import { untraced } from '../runtime/untraced.ts';
import { now } from './performance.ts';

export type Callback = (...args: unknown[]) => void;

export interface Timer {
  id: number;
  due: number;
  /** The position in the queue: the due time, counted from taskTime. */
  rank: number;
  delay: number;
  repeats: boolean;
  /** Whether runtime/idle.ts waits for it. */
  referenced: boolean;
  callback: Callback;
  self: unknown;
  args: unknown[];
  frame: Frame;
}

/** Ordered by rank, then by creation. */
const queue: Timer[] = [];
const active = new Map<number, Timer>();
let lastId = 0;
let engineTimer: ReturnType<typeof engineSetTimeout> | undefined;
/** The time from which the timers of the current task count, so that slow code between two calls cannot reorder them. */
let taskTime: number | undefined;

export function createTimer(callback: Callback, delay: unknown, args: unknown[], repeats: boolean): Timer {
  if (typeof callback !== 'function') throw new TypeError('the callback of a timer must be a function');
  const timer = { id: ++lastId, due: 0, rank: 0, delay: Math.max(Number(delay) | 0, 0), repeats, referenced: true, callback, self: globalThis, args, frame: asyncContext.frame };
  schedule(timer);
  return timer;
}

export function schedule(timer: Timer): void {
  if (taskTime === undefined) untraced(engineQueueMicrotask, () => (taskTime = undefined));
  const time = now();
  timer.rank = (taskTime ??= time) + timer.delay;
  timer.due = time + timer.delay;
  let at = queue.length;
  for (let low = 0; low < at; ) {
    const middle = (low + at) >> 1;
    if (queue[middle].rank <= timer.rank) low = middle + 1;
    else at = middle;
  }
  queue.splice(at, 0, timer);
  active.set(timer.id, timer);
  if (!instance.event && nodeSettings?.server && !timer.repeats && timer.delay > maxStartupDelay) host('start.timer'); // runtime/ownstartup.go
  if (!instance.event) startup ??= runDuringStartup();
  else if (at === 0 || lastHeldId) arm();
}

export function clearTimer(id: unknown): void {
  const timer = active.get(Number(id));
  if (!timer) return;
  active.delete(timer.id);
  const at = queue.indexOf(timer);
  queue.splice(at, 1);
  if (at === 0 || lastHeldId) arm();
}

/** The last timer that the input gate of a Durable Object holds, or 0. */
let lastHeldId = 0;

export function holdTimers(upTo: number): void {
  lastHeldId = upTo;
  arm();
}

const nextTimer = (): Timer | undefined => (lastHeldId ? queue.find((timer) => timer.id > lastHeldId) : queue[0]);

/** The last timer of the earlier requests of a shared instance. The current request does not wait for those. */
let lastEarlierId = 0;

export function markEarlierTimers(): void {
  lastEarlierId = lastId;
}

export const hasTimers = (): boolean => queue.length > 0;

export function hasTimeoutBefore(time: number): boolean {
  return queue.some((timer) => timer.referenced && !timer.repeats && timer.due <= time && timer.id > lastEarlierId);
}

/** Reports whether a timer that was created after the one with the given ID would keep a Node.js process running. */
export function hasReferencedTimer(after = 0): boolean {
  return queue.some((timer) => timer.referenced && timer.id > after);
}

export function hasOverdueTimer(): boolean {
  return queue.length > 0 && queue[0].due <= now();
}

function arm(): void {
  if (!instance.event) return;
  if (engineTimer !== undefined) engineClearTimeout(engineTimer);
  const next = nextTimer();
  engineTimer = next && engineSetTimeout(fire, Math.ceil(next.due - now()));
}

/** Runs one timer. The engine runs the microtasks before the next. */
function fire(): void {
  engineTimer = undefined;
  const timer = nextTimer()!;
  clearTimer(timer.id);
  if (timer.repeats) schedule(timer);
  runCallback(timerFrame(timer.frame, timer.repeats), timer.callback, timer.self, timer.args, 'a timer');
  if (ticks.length > 0) runTicks();
}

/** A microtask names no place, because engine/rejections.js throws in one after it has printed a heading. */
function runCallback(frame: Frame, callback: Callback, self: unknown, args: unknown[], place?: string): void {
  try {
    runInFrame(frame, callback, self, args);
  } catch (error) {
    uncaught.handle(error, place);
  }
}

export const timerFunctions = {
  setTimeout: (callback: Callback, delay?: unknown, ...args: unknown[]): number => createTimer(callback, delay, args, false).id,
  setInterval: (callback: Callback, delay?: unknown, ...args: unknown[]): number => createTimer(callback, delay, args, true).id,
  clearTimeout: clearTimer,
  clearInterval: clearTimer,
  queueMicrotask(callback: Callback): void {
    if (typeof callback !== 'function') throw new TypeError('the callback of a microtask must be a function');
    const { frame } = asyncContext;
    untraced(engineQueueMicrotask, () => runCallback(frame, callback, undefined, []));
  },
};

// During startup the engine has no event loop and only runs microtasks. A chain of microtasks stands in for the loop.

/** Startup does not wait for longer timers, which are usually timeouts and periodic cleanups. In milliseconds. */
const maxStartupDelay = 2000;
/** The queue of microtasks is taken to be empty after this many turns. */
const turnsPerTask = 200;
/** Limits settleTimers if each callback sets another timer. */
const maxSettleTasks = 200;

let startup: Promise<void> | undefined;
let suspended = false;

async function yieldToMicrotasks(): Promise<void> {
  jobs.repeating++;
  for (let turn = 0; turn < turnsPerTask; turn++) await undefined;
  jobs.repeating--;
}

async function runDuringStartup(): Promise<void> {
  await yieldToMicrotasks();
  const deadline = now() + maxStartupDelay;
  while (queue.some((timer) => !suspended && ((timer.due <= deadline && !instance.deferred) || isImmediate(timer)))) {
    if (queue[0].due <= now()) fire();
    await yieldToMicrotasks();
  }
  startup = undefined;
}

const isImmediate = (timer: Timer): boolean => timer.delay <= 1 && !timer.repeats;

/** Waits during startup for the timers without a delay, with which libraries finish their initialization. */
export async function settleTimers(): Promise<void> {
  for (let task = 0; task < maxSettleTasks && !instance.event && queue.some(isImmediate); task++) {
    await yieldToMicrotasks();
    await yieldToMicrotasks();
  }
}

export const lastTimerId = (): number => lastId;

/**
 * Fires the short timeouts that a warm-up request has left, without waiting for them. Programs use those to expire a
 * cached time or to finish background work, which would never happen if they were discarded.
 */
export async function fireTimeoutsSince(id: number): Promise<void> {
  for (let task = 0; task < maxSettleTasks; task++) {
    await yieldToMicrotasks();
    const timer = queue.find((pending) => pending.id > id && !pending.repeats && pending.delay <= maxStartupDelay);
    if (!timer) return;
    clearTimer(timer.id);
    runCallback(timer.frame, timer.callback, timer.self, timer.args);
  }
}

export function discardTimersSince(id: number): void {
  for (const timer of active.values()) if (timer.id > id) clearTimer(timer.id);
}

/** Ends startup. The remaining timers continue in each request. */
export function suspendTimers(): void {
  suspended = true;
}

export function resumeTimers(): void {
  if (queue.length > 0) arm();
}
