// Tells whether run() or the callback of a step has called a step.
//
// The async context carries the answer. Rewriting await for that, as for AsyncLocalStorage (web/async-promises.ts), would make the
// whole function up to half slower. So only the object of an instance follows its promises, by the one effect of await that a
// program can observe: like then, it reads the promise's constructor.
import { asyncContext, type Frame } from '../runtime/async-context.ts';
import type { Step } from './history.ts';

/** One attempt of a step, to which the steps that its callback calls belong. */
export class Scope {
  /** Set when the callback has ended or timed out. */
  over = false;
  /** The inner steps that have failed since the callback last called a step. */
  failures: Step[] = [];
  #calls: Map<string, number> | undefined;

  constructor(readonly step: Step) {}

  get hasCalledSteps(): boolean {
    return this.#calls !== undefined;
  }

  /** Counts a call of the inner step with an ID, and returns the number of earlier ones. */
  countCall(id: string): number {
    const earlier = (this.#calls ??= new Map<string, number>()).get(id) ?? 0;
    this.#calls.set(id, earlier + 1);
    return earlier;
  }
}

/** Returns undefined outside of callbacks. */
export const currentScope = (): Scope | undefined => asyncContext.frame?.get(Scope) as Scope | undefined;

/** Gives a scope to the rest of the running job, and to all that it starts. */
export function enterScope(scope: Scope | undefined): void {
  const next = new Map(asyncContext.frame).set(Scope, scope);
  if (isRewritten || queuedEntries > 0) asyncContext.frame = next;
  else frame = next; // no other frame is at work
}

const { then, constructor } = Promise.prototype;
const settled = Promise.resolve();
const isRewritten = 'perigeeBindThenable' in globalThis;
/** While several frames are at work, each lasts through this many jobs in a row that await something other than a promise. */
const maxUnseenJobs = 8;

let frame: Frame;
let callbacks: { running: number } | undefined;
let isSubscribing = false;
let queuedEntries = 0;
/** The frame that the running job or task has last replaced, or null. */
let interrupted: Frame | null = null;

/** Makes a promise reaction run in the frame that has added it, by putting a job ahead of it that enters the frame. */
export function followPromises(pass: { running: number }): void {
  const isFollowing = isRewritten || callbacks !== undefined;
  callbacks = pass;
  if (isFollowing) return;

  frame = asyncContext.frame;
  Object.defineProperty(asyncContext, 'frame', {
    get: () => frame,
    set(next: Frame) { // for example, a timer is calling back
      if (next === frame) return;

      // The frame that is restored after the callback is usually not at work, and must not take over the callback's jobs.
      queueEntry(next, next === interrupted ? 0 : maxUnseenJobs);
      interrupted = frame;
      frame = next;
    },
  });

  let entered: Frame;
  let enter = entryOf(undefined);
  Object.defineProperty(Promise.prototype, 'constructor', {
    get(this: Promise<unknown>) {
      if (isSubscribing) return constructor;
      if (entered !== frame) enter = entryOf((entered = frame));
      subscribe(this, enter);
      return constructor;
    },
    set(this: object, value: unknown) {
      Object.defineProperty(this, 'constructor', { value, writable: true, enumerable: true, configurable: true });
    },
  });
}

const entryOf = (own: Frame) => (): void => {
  if (own !== frame || callbacks!.running > 1) queueEntry(own, maxUnseenJobs);
  frame = own;
};

/**
 * A job that awaits anything but a promise goes on in the frame of whichever job precedes it. So this enters a frame just ahead of
 * the jobs that it is about to add, and again for as long as those alternate with the jobs of other frames.
 */
function queueEntry(own: Frame, repeats: number): void {
  queuedEntries++;
  subscribe(settled, () => {
    queuedEntries--;
    interrupted = null;
    if (own !== frame && repeats > 0) queueEntry(own, repeats - 1);
    frame = own;
  });
}

function subscribe(promise: Promise<unknown>, job: () => void): void {
  isSubscribing = true;
  try {
    void then.call(promise, job, job);
  } catch {
    // It is a prototype, and no promise.
  }
  isSubscribing = false;
}
