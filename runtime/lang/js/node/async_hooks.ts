// node:async_hooks. See runtime/async-context.ts for how the context is propagated.
import { asyncContext, bindFrame, runInFrame } from '../runtime/async-context.ts';

type Callback<A extends unknown[], R> = (...args: A) => R;

export class AsyncLocalStorage<T> {
  readonly name: string;
  readonly #defaultValue: T | undefined;
  #key = {};

  constructor(options: { name?: string; defaultValue?: T } = {}) {
    // Without web/async-promises.ts, a store would be lost at the first await.
    if (!('perigeeBindThenable' in globalThis)) throw new TypeError("this class must be imported by its name: write import { AsyncLocalStorage } from 'node:async_hooks'");
    this.name = options.name ?? '';
    this.#defaultValue = options.defaultValue;
  }

  static bind<A extends unknown[], R>(callback: Callback<A, R>): Callback<A, R> {
    return AsyncResource.bind(callback);
  }

  static snapshot(): (callback: Callback<unknown[], unknown>, ...args: unknown[]) => unknown {
    return bindFrame((callback, ...args) => callback(...args));
  }

  getStore(): T | undefined {
    const { frame } = asyncContext;
    return frame?.has(this.#key) ? (frame.get(this.#key) as T) : this.#defaultValue;
  }

  run<A extends unknown[], R>(store: T | undefined, callback: Callback<A, R>, ...args: A): R {
    return runInFrame(new Map(asyncContext.frame).set(this.#key, store), callback, undefined, args);
  }

  exit<A extends unknown[], R>(callback: Callback<A, R>, ...args: A): R {
    return this.run(undefined, callback, ...args);
  }

  enterWith(store: T): void {
    asyncContext.frame = new Map(asyncContext.frame).set(this.#key, store);
  }

  disable(): void {
    this.#key = {}; // no existing frame has a value for the new key
  }
}

export class AsyncResource {
  readonly #frame = asyncContext.frame;

  static bind<A extends unknown[], R>(callback: Callback<A, R>, _type?: string, self?: unknown): Callback<A, R> {
    return new AsyncResource().bind(callback, self);
  }

  bind<A extends unknown[], R>(callback: Callback<A, R>, self?: unknown): Callback<A, R> {
    if (typeof callback !== 'function') throw new TypeError('the callback must be a function');
    const frame = this.#frame;
    function bound(this: unknown, ...args: A): R {
      return runInFrame(frame, callback, self ?? this, args);
    }
    return Object.defineProperty(bound, 'length', { value: callback.length });
  }

  runInAsyncScope<A extends unknown[], R>(callback: Callback<A, R>, self: unknown, ...args: A): R {
    return runInFrame(this.#frame, callback, self, args);
  }

  emitDestroy(): this {
    return this;
  }

  asyncId(): number {
    return 0;
  }

  triggerAsyncId(): number {
    return 0;
  }
}

// As on Workers, resources have no ids and hooks are never called. Libraries create hooks for optional diagnostics.
const rootResource = {};
export const executionAsyncId = (): number => 0;
export const triggerAsyncId = (): number => 0;
export const executionAsyncResource = (): object => rootResource;

export function createHook(): object {
  const hook = { enable: (): object => hook, disable: (): object => hook };
  return hook;
}

export default { AsyncLocalStorage, AsyncResource, executionAsyncId, triggerAsyncId, executionAsyncResource, createHook };
