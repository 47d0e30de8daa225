// Tells whether run() or the callback of a step has called a step.
//
// The async context carries the answer. Rewriting await for that, as for AsyncLocalStorage (web/async-promises.ts), would make the
// whole function up to half slower. So only the object of an instance follows its jobs, which run in the order of their queue:
//
// - A job that awaits a plain value queues its successor itself. Each change of the frame therefore queues a mark, and the jobs up to
//   the next mark belong to its frame. A mark that runs changes the frame again, until only marks are left.
// - A job that awaits a promise goes on when anybody settles that. Like then, await reads the promise's constructor. The getter puts a
//   reaction ahead of it that enters its frame, and the next change of the frame puts one behind it that returns to the mark's.
//
// While one frame is at work, no mark is needed. A promise library may run the reactions of several frames in one job, so a callback
// starts only when the others have stopped (Pass.turnToStart). libraries.ts covers those that run them in a later task.
import { asyncContext, following, runInFrame, unfollowed, type Frame } from '../runtime/async-context.ts';
import { jobs } from '../runtime/engine.ts';
import { queuedJobs } from '../runtime/jobs.ts';
import { define } from '../web/define.ts';
import type { Step } from './history.ts';

/** One attempt of a step, to which the steps that its callback calls belong. */
export class Scope {
  /** Set when the callback has ended or timed out. */
  over = false;
  /** The inner steps that have failed since the callback last called a step. It is undefined until the first call. */
  failures: Step[] | undefined;
  readonly frame: Frame;
  #calls: Map<string, number> | undefined;

  constructor(readonly step: Step, caller: Frame) {
    this.frame = new Map(caller).set(Scope, this);
  }

  /** Counts a call of the inner step with an ID, and returns the number of earlier ones. */
  countCall(id: string): number {
    const earlier = (this.#calls ??= new Map<string, number>()).get(id) ?? 0;
    this.#calls.set(id, earlier + 1);
    return earlier;
  }
}

/** Returns undefined outside of callbacks. */
export const scopeOf = (caller: Frame): Scope | undefined => caller?.get(Scope) as Scope | undefined;

const { then, constructor } = Promise.prototype;
const settled = Promise.resolve();

let frame: Frame;
/** The frame of the last mark that has run. */
let marked: Frame;
let queuedMarks = 0;
/** The promises that have got a reaction since the frame last changed, and have not settled. */
const awaited = new Set<Promise<unknown>>();

/** Changes the frame for the rest of a job. No other job may be queued, which is so in the turn of a step. */
export function takeFrame(next: Frame): void {
  if (following.isOn && next !== frame) changeFrame(next, false);
}

/** Is like runInFrame, but may stay in the frame, which needs no marks. No code of the program may be on the stack. */
export function startInFrame<T>(next: Frame, start: () => T): T {
  if (!following.isOn || queuedJobs() > 0) return runInFrame(next, start, undefined, []);
  takeFrame(next);
  return start();
}

export function followJobs(): void {
  if (following.isOn || 'perigeeBindThenable' in globalThis) return;
  following.isOn = true;

  frame = marked = asyncContext.frame;
  Object.defineProperty(asyncContext, 'frame', {
    get: () => frame,
    set(next: Frame) { // for example, a timer is calling back
      if (next !== frame) changeFrame(next, true);
    },
  });

  Object.defineProperty(Promise.prototype, 'constructor', {
    get: follow,
    set(this: object, value: unknown) {
      Object.defineProperty(this, 'constructor', { value, writable: true, enumerable: true, configurable: true });
    },
  });

  define(Promise.prototype, {
    then(this: Promise<unknown>, onFulfilled: () => unknown, onRejected: () => unknown) {
      if (Object.getPrototypeOf(this) !== Promise.prototype) { // a subclass hides the getter
        following.exempt = undefined;
        follow.call(this);
      }
      return then.call(this, onFulfilled, onRejected);
    },
  });
}

function follow(this: Promise<unknown>): unknown {
  if (this === following.exempt) {
    following.exempt = undefined;
    return constructor;
  }

  const own = frame;
  const begin = (): void => {
    awaited.delete(this);
    if (own !== frame) enter(own);
  };
  try {
    void then.call(unfollowed(this), begin, begin);
    awaited.add(this);
  } catch {
    // It is a prototype, and no promise.
  }
  return constructor;
}

const enter = (next: Frame): void => changeFrame(next, queuedJobs() > queuedMarks);

function returnToMark(): void {
  if (marked !== frame) enter(marked);
}

function changeFrame(next: Frame, needsMark: boolean): void {
  frame = next;
  following.exempt = undefined;
  if (awaited.size > 0) {
    awaited.forEach((promise) => void then.call(unfollowed(promise), returnToMark, returnToMark));
    awaited.clear();
  }
  if (!needsMark) return void (marked = next);

  queuedMarks++;
  jobs.repeating++;
  void then.call(unfollowed(settled), () => {
    queuedMarks--;
    jobs.repeating--;
    marked = next;
    returnToMark();
  });
}
