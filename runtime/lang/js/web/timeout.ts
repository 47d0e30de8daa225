//perigee:provides unref hasRef
// Programs written for Node.js call methods on the result of setTimeout. They get a Timeout instead of a number.
import { define } from './define.ts';
import { clearTimer, createTimer, schedule, type Callback, type Timer } from './timers.ts';

class Timeout {
  readonly #timer: Timer;
  #closed = false;
  /** Next.js overwrites this field of Node.js so that timers from one task run together. Here they always do. */
  _idleStart = 0;

  constructor(timer: Timer) {
    this.#timer = timer;
    timer.self = this;
  }

  ref(): this {
    this.#timer.referenced = true;
    return this;
  }

  unref(): this {
    this.#timer.referenced = false;
    return this;
  }

  hasRef(): boolean {
    return this.#timer.referenced;
  }

  refresh(): this {
    clearTimer(this.#timer.id);
    if (!this.#closed) schedule(this.#timer);
    return this;
  }

  close(): this {
    this.#closed = true;
    clearTimer(this.#timer.id);
    return this;
  }

  [Symbol.toPrimitive](): number {
    return this.#timer.id;
  }
}

function clear(timer: unknown): void {
  if (timer instanceof Timeout) timer.close();
  else clearTimer(timer);
}

define(globalThis, {
  setTimeout: (callback: Callback, delay?: unknown, ...args: unknown[]) => new Timeout(createTimer(callback, delay, args, false)),
  setInterval: (callback: Callback, delay?: unknown, ...args: unknown[]) => new Timeout(createTimer(callback, delay, args, true)),
  clearTimeout: clear,
  clearInterval: clear,
});
