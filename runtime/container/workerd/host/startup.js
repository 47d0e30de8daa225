// workerd refuses timers in top-level code, where caches and rate limiters set their intervals. Those start with the process's
// context instead. A timeout still throws, because top-level code may await it, and would then never finish.
import { clearTimer } from './lifetime.js';

/** @type {Set<StartupInterval>} */
const waiting = new Set();

let hasStarted = false;

/** The handle of an interval from top-level code, with the methods that it has in Node.js. */
export class StartupInterval {
  /** @type {unknown} */
  #handle;
  #set;
  #isClosed = false;

  /** @param {() => unknown} set sets the real timer, and returns its handle */
  constructor(set) {
    this.#set = set;
    waiting.add(this);
  }

  refresh() {
    if (!hasStarted || this.#isClosed) return this;

    clearTimer(this.#handle);
    this.#handle = this.#set();
    return this;
  }

  close() {
    this.#isClosed = true;
    if (!waiting.delete(this)) clearTimer(this.#handle);
    return this;
  }

  // No timer keeps the process alive, so these change nothing.
  ref() { return this; }
  unref() { return this; }
  hasRef() { return true; }
}

export function startWaitingIntervals() {
  hasStarted = true;
  for (const timer of waiting) timer.refresh();
  waiting.clear();
}
