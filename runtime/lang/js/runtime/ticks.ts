// process.nextTick. As in Node.js, ticks run at the end of a task, before its promise jobs. Those of a job run when no job is left.
import { config } from '../platform/config.ts';
import { asyncContext, type Frame } from './async-context.ts';
import { uncaught } from './console.ts';
import { engineQueueMicrotask, jobs } from './engine.ts';
import { queuedJobs } from './jobs.ts';
import { untraced } from './untraced.ts';

type Callback = (...args: unknown[]) => void;

/** Whatever stands for a task of Node.js calls runTicks at its end, if this is not empty. */
export const ticks: { callback: Callback; args: unknown[]; frame: Frame }[] = [];
/** A long chain of ticks must not keep the arguments of all. */
const maxFinishedTicks = 1024;
let isAwaitingJobs = false;

export function nextTick(callback: Callback, ...args: unknown[]): void {
  if (typeof callback !== 'function') throw new TypeError('the callback of process.nextTick must be a function');
  if (config.ticksAreJobs) return queueMicrotask(() => Reflect.apply(callback, undefined, args));
  if (ticks.push({ callback, args, frame: asyncContext.frame }) > 1 || isAwaitingJobs) return;
  isAwaitingJobs = true;
  untraced(engineQueueMicrotask, runAfterJobs);
}

function runAfterJobs(): void {
  if (ticks.length > 0 && queuedJobs() > jobs.repeating) return untraced(engineQueueMicrotask, runAfterJobs);
  isAwaitingJobs = false;
  runTicks();
}

/** Also runs the ticks that these add. No code of the program may be on the stack. */
export function runTicks(): void {
  const previous = asyncContext.frame;
  for (let i = 0; i < ticks.length; i++) {
    const { callback, args, frame } = ticks[i];
    asyncContext.frame = frame;
    try {
      Reflect.apply(callback, undefined, args);
    } catch (error) {
      uncaught.handle(error);
    }
    if (i === maxFinishedTicks) i -= ticks.splice(0, i).length;
  }
  ticks.length = 0;
  asyncContext.frame = previous;
}
