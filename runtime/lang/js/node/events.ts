// node:events is the events package, plus the features that Node.js has added since.
import EventEmitter from './internal/emitter.ts';
import { abortError, notSupported, unsupported } from './internal/errors.ts';

type Source = InstanceType<typeof EventEmitter> | EventTarget;
type Listener = (...args: unknown[]) => void;

/** Adds a listener and returns the function that removes it. */
function listen(source: Source, name: string, listener: Listener): () => void {
  if ('on' in source) {
    source.on(name, listener);
    return () => source.removeListener(name, listener);
  }
  source.addEventListener(name, listener);
  return () => source.removeEventListener(name, listener);
}

/** Listens for an event, and for the errors and the abort that end a wait for it. */
function subscribe(source: Source, name: string, signal: AbortSignal | undefined, listener: Listener, fail: Listener): (() => void)[] {
  if (signal?.aborted) throw abortError(signal);
  const removers = [listen(source, name, listener)];
  if (name !== 'error' && 'on' in source) removers.push(listen(source, 'error', fail));
  if (signal) removers.push(listen(signal, 'abort', () => fail(abortError(signal))));
  return removers;
}

function once(source: Source, name: string, options?: { signal?: AbortSignal }): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const settle = (outcome: (value: unknown) => void, value: unknown) => {
      for (const remove of removers) remove();
      outcome(value);
    };
    const removers = subscribe(source, name, options?.signal, (...args) => settle(resolve, args), (error) => settle(reject, error));
  });
}

function on(source: Source, name: string, options?: { signal?: AbortSignal; close?: string[] }): AsyncIterableIterator<unknown[]> {
  const events: unknown[][] = [];
  const errors: unknown[] = [];
  const waiting: (() => void)[] = [];
  const wake = () => waiting.splice(0).forEach((resume) => resume());
  const close = () => {
    for (const remove of removers.splice(0)) remove();
    wake();
  };
  const receive: Listener = (...args) => {
    events.push(args);
    wake();
  };
  const removers = subscribe(source, name, options?.signal, receive, (error) => {
    errors.push(error);
    close();
  });
  for (const event of options?.close ?? []) removers.push(listen(source, event, close));
  return {
    async next() {
      while (!events.length && removers.length) await new Promise<void>((resume) => waiting.push(resume));
      const value = events.shift();
      if (value) return { value, done: false };
      if (errors.length) throw errors.pop();
      return { value, done: true };
    },
    async return() {
      close();
      return { value: undefined, done: true };
    },
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

export = Object.assign(EventEmitter, unsupported('events', ['EventEmitterAsyncResource']), {
  on,
  once,
  addAbortListener(signal: AbortSignal, listener: Listener) {
    if (signal.aborted) queueMicrotask(listener);
    return { [Symbol.dispose ?? Symbol.for('Symbol.dispose')]: listen(signal, 'abort', listener) };
  },
  getEventListeners(source: Source, name: string) {
    if ('listeners' in source) return source.listeners(name);
    throw notSupported('events.getEventListeners of an EventTarget');
  },
  // An EventTarget has no limit here.
  getMaxListeners: (source: Source) => ('getMaxListeners' in source ? source.getMaxListeners() : 0),
  setMaxListeners(limit: number, ...sources: Source[]) {
    if (!sources.length) EventEmitter.defaultMaxListeners = limit;
    for (const source of sources) if ('setMaxListeners' in source) source.setMaxListeners(limit);
  },
});
