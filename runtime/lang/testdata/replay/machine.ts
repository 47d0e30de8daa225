// A simulated node with one object: its clock, timers, storage and alarm. It stands in for the modules that need the engine.
import { promiseHooks } from 'node:v8';

interface Task {
  id: number;
  time: number;
  run: () => void;
}

export class Machine {
  now = 1_000_000;
  tasks: Task[] = [];
  readonly storage = new Map<string, string>();
  /** The stored results of steps, which are all texts. */
  readonly results = new Set<string>();
  /** The time of the alarm, or 0. */
  alarm = 0;
  /** The steps that have begun and not ended, as the node counts them. */
  runningSteps = 0;
  #lastId = 0;

  at(time: number, run: () => void): number {
    const task = { id: ++this.#lastId, time: Math.max(time, this.now), run };
    this.tasks.splice(this.tasks.findLastIndex((other) => other.time <= task.time) + 1, 0, task);
    return task.id;
  }

  cancel(id: number | undefined): void {
    const at = this.tasks.findIndex((task) => task.id === id);
    if (at >= 0) this.tasks.splice(at, 1);
  }

  call(op: string, argument: string | number): unknown {
    const text = String(argument);
    switch (op) {
      case 'storage.get': return this.storage.get(text) ?? null;
      case 'storage.put': return this.#put(text);
      case 'storage.delete': return this.storage.delete(text);
      case 'storage.list': return this.#list(text);
      case 'storage.setAlarm': return (this.alarm = Number(argument));
      case 'storage.restoredAt': return 0;
      case 'workflow.beginStep': return ++this.runningSteps > 0;
      case 'workflow.endStep': return this.runningSteps--;
      case 'workflow.renew': case 'workflow.checkpoint': case 'workflow.failed': case 'workflow.hibernate': return null;
    }
    throw new Error(`nodes of 0.10 have no operation ${op}, or this one does not simulate it`);
  }

  #put(lines: string): void {
    const [key, value] = lines.split('\n');
    this.storage.set(JSON.parse(key) as string, value);
    const result = key.startsWith('"step/do/') && (JSON.parse(value.slice(1)) as { result?: string }).result;
    if (result) this.results.add(JSON.parse(result.slice(1)) as string);
  }

  #list(request: string): string {
    const { prefix, startAfter = '', limit } = JSON.parse(request) as { prefix: string; startAfter?: string; limit: number };
    const keys = [...this.storage.keys()].filter((key) => key.startsWith(prefix) && key > startAfter).sort().slice(0, limit);
    return JSON.stringify(keys.flatMap((key) => [key, this.storage.get(key)]));
  }
}

let machine = new Machine();

export const newMachine = (): Machine => (machine = new Machine());

export const engineSetTimeout = (run: () => void, delay = 0): number => machine.at(machine.now + delay, run);
export const engineClearTimeout = (id: number | undefined): void => machine.cancel(id);
Object.assign(globalThis, { setTimeout: engineSetTimeout, clearTimeout: engineClearTimeout });
Date.now = () => machine.now;
console.warn = () => {};

/** The promises whose reactions are queued. No hook reports the job that resolves a promise with another, so it lacks those. */
const queued = new Set<Promise<unknown>>();
let stopCounting: (() => void) | undefined;
let hasAsked = false;
let jobsThatAsked = 0;

type Watched = Promise<unknown> & { isResolved?: boolean; reactions?: Watched[] };

promiseHooks.onBefore((promise) => {
  if (stopCounting) queued.delete(promise);
  jobsThatAsked = hasAsked ? jobsThatAsked + 1 : 0;
  hasAsked = false;
});

/** Without the count, which makes a program four times as slow, the library takes none of its shortcuts for an empty queue. */
export function countJobs(counts: boolean): void {
  stopCounting?.();
  stopCounting = undefined;
  if (!counts) return;

  stopCounting = promiseHooks.createHook({
    init(promise: Watched, parent: Watched | undefined) {
      promise.isResolved = false;
      if (parent?.isResolved !== undefined) (parent.reactions ??= []).push(promise);
      if (parent && parent.isResolved !== false) queued.add(promise); // a promise from before the count is a constant that has settled
    },
    settled(promise: Watched) {
      promise.isResolved = true;
      for (const reaction of promise.reactions ?? []) if (!reaction.isResolved) queued.add(reaction);
    },
  }) as () => void;
}

/** V8 does not tell the length of its queue. While marks are queued, this reports many jobs until only those that keep asking are left. */
export function queuedJobs(): number {
  hasAsked = true;
  if (jobs.repeating > 0 && jobsThatAsked > 2 * jobs.repeating + 2) return jobs.repeating;
  return stopCounting && jobs.repeating === 0 ? queued.size : Infinity;
}

/** Resolves when the queue is empty. */
export const runJobs = (): Promise<void> => new Promise((resolve) => setImmediate(() => (queued.clear(), resolve())));

export const host = (op: string, argument: string | number): unknown => machine.call(op, argument);
export const prepare = (op: string) => (text: string): unknown => machine.call(op, text);
export const prepareSignal = prepare;
export const jobs = { repeating: 0 };
export const instance: { program?: object } = {};

export class DurableObject {
  constructor(readonly ctx: unknown, readonly env: unknown) {}
}

export const ignore = (): void => {};
export const callObject = (): Promise<void> => Promise.resolve();
export { ignore as cache, ignore as contentsOfBlob, ignore as isBytes, ignore as logException, ignore as loopback, ignore as viewOf, ignore as waitUntil };
