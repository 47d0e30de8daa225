// The input gate of a Durable Object. While a section runs, only the timers, operations and channels that it has started can
// call back. Nothing else can run then, so whatever is started meanwhile belongs to the section.
import { host, waits } from '../host.ts';
import { holdTimers, lastTimerId } from '../web/timers.ts';
import { bindFrame } from './async-context.ts';
import { engineClearTimeout, engineSetTimeout } from './engine.ts';

/** In milliseconds. */
const sectionTimeout = 30_000;

/** The last handle, timer and wait that are held. */
type Limit = [handle: number, timer: number, wait: number];

const all = Number.MAX_SAFE_INTEGER;
/** Makes object.block hold the handles that exist. */
export const existingHandles = -1;

interface Section {
  parent?: Section;
  /** Undefined until the section has begun. */
  limit?: Limit;
  /** The sections that wait to begin inside this one. */
  waiting: Section[];
  run(): void;
  done?: boolean;
}

let innermost: Section = { limit: [0, 0, 0], waiting: [], run() {} };
let lastWait = 0;
let lastHeldWait = 0;
let heldWaits: (() => void)[] = [];
const pendingWaits = new Set<number>();

export const hasPendingWaits = (): boolean => pendingWaits.size > 0;

/** Lets the gate hold the callbacks of whenReady. */
export function installInputGate(): void {
  waits.intercept = (callback) => {
    const id = ++lastWait;
    const run = (): void => {
      if (id <= lastHeldWait) heldWaits.push(run);
      else if (pendingWaits.delete(id)) callback();
    };
    const timer = engineSetTimeout(run, 0);
    pendingWaits.add(id);
    return () => void (pendingWaits.delete(id) && engineClearTimeout(timer));
  };
}

/** Runs a callback as a section. Sections that are requested together run one after another. */
export function blockConcurrency<T>(callback: () => T | Promise<T>): Promise<T> {
  const { promise, resolve, reject } = Promise.withResolvers<T>();
  const parent = innermost.limit ? innermost : innermost.parent!;
  const section: Section = {
    parent,
    waiting: [],
    run: bindFrame(() => {
      section.limit = hold([existingHandles, lastTimerId(), lastWait]);
      const timeout = engineSetTimeout(resetAfterTimeout, sectionTimeout);
      new Promise<T>((settle) => settle(callback())).finally(() => {
        engineClearTimeout(timeout);
        section.done = true;
        if (innermost === section) advance();
      }).then(resolve, reject);
    }),
  };
  parent.waiting.push(section);
  if (parent === innermost) advance();
  return promise;
}

function resetAfterTimeout(): void {
  host('object.abort', 'A call to blockConcurrencyWhile() in a Durable Object waited for too long. The call was canceled and the Durable Object was reset.');
}

/** Begins the next section, or returns to the enclosing one. */
function advance(): void {
  while (innermost.done && innermost.waiting.length === 0) innermost = innermost.parent!;
  const next = innermost.waiting.shift();
  if (!next) return void hold(innermost.limit!);
  innermost = next;
  hold([all, all, all]);
  engineSetTimeout(next.run, 0); // after the microtasks, which do not belong to it
}

function hold([handle, timer, wait]: Limit): Limit {
  holdTimers(timer);
  lastHeldWait = wait;
  if (wait !== all) {
    for (const run of heldWaits) engineSetTimeout(run, 0); // those that are still held come back
    heldWaits = [];
  }
  return [host<number>('object.block', handle), timer, wait];
}
