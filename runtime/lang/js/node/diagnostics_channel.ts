// node:diagnostics_channel. Perigee's own modules publish nothing.
import type { AsyncLocalStorage } from 'node:async_hooks';

type Name = string | symbol;
type Subscriber = (message: unknown, name: Name) => void;
type Traced = (this: unknown, ...args: unknown[]) => unknown;
type Trace = { result?: unknown; error?: unknown };

/** Routers ask for subscribers at each step, and most programs never have one. */
let everSubscribed = false;

class Channel {
  #subscribers: Subscriber[] = [];
  #stores = new Map<AsyncLocalStorage<unknown>, (message: unknown) => unknown>();

  constructor(readonly name: Name) {}

  get hasSubscribers(): boolean {
    return everSubscribed && (this.#subscribers.length > 0 || this.#stores.size > 0);
  }

  subscribe(subscriber: Subscriber): void {
    everSubscribed = true;
    this.#subscribers = [...this.#subscribers, subscriber];
  }

  unsubscribe(subscriber: Subscriber): boolean {
    const index = this.#subscribers.indexOf(subscriber);
    this.#subscribers = this.#subscribers.filter((_, i) => i !== index);
    return index >= 0;
  }

  publish(message: unknown): void {
    for (const subscriber of this.#subscribers) {
      try {
        subscriber(message, this.name);
      } catch (error) {
        reportError(error);
      }
    }
  }

  bindStore(store: AsyncLocalStorage<unknown>, transform = (message: unknown) => message): void {
    everSubscribed = true;
    this.#stores.set(store, transform);
  }

  unbindStore(store: AsyncLocalStorage<unknown>): boolean {
    return this.#stores.delete(store);
  }

  runStores(message: unknown, callback: Traced, thisArg?: unknown, ...args: unknown[]): unknown {
    let run = () => {
      this.publish(message);
      return callback.apply(thisArg, args);
    };
    for (const [store, transform] of this.#stores) {
      const inner = run;
      run = () => store.run(transform(message), inner);
    }
    return run();
  }
}

const channels = new Map<Name, Channel>();

function channel(name: Name): Channel {
  if (!channels.has(name)) channels.set(name, new Channel(name));
  return channels.get(name)!;
}

const phases = ['start', 'end', 'asyncStart', 'asyncEnd', 'error'] as const;
type Phase = (typeof phases)[number];

class TracingChannel {
  declare start: Channel;
  declare end: Channel;
  declare asyncStart: Channel;
  declare asyncEnd: Channel;
  declare error: Channel;

  constructor(source: string | Record<Phase, Channel>) {
    for (const phase of phases) this[phase] = typeof source === 'string' ? channel(`tracing:${source}:${phase}`) : source[phase];
  }

  get hasSubscribers(): boolean {
    return phases.some((phase) => this[phase].hasSubscribers);
  }

  subscribe(subscribers: Partial<Record<Phase, Subscriber>>): void {
    for (const phase of phases) if (subscribers[phase]) this[phase].subscribe(subscribers[phase]);
  }

  unsubscribe(subscribers: Partial<Record<Phase, Subscriber>>): boolean {
    return phases.map((phase) => !subscribers[phase] || this[phase].unsubscribe(subscribers[phase])).every(Boolean);
  }

  traceSync(traced: Traced, trace: Trace = {}, thisArg?: unknown, ...args: unknown[]): unknown {
    if (!this.hasSubscribers) return traced.apply(thisArg, args);
    return this.#span(trace, () => (trace.result = traced.apply(thisArg, args)));
  }

  tracePromise(traced: Traced, trace: Trace = {}, thisArg?: unknown, ...args: unknown[]): unknown {
    if (!this.hasSubscribers) return traced.apply(thisArg, args);
    return this.#span(trace, () =>
      Promise.resolve(traced.apply(thisArg, args))
        .then((result) => (trace.result = result), (error) => Promise.reject(this.#fail(trace, error)))
        .finally(() => {
          this.asyncStart.publish(trace);
          this.asyncEnd.publish(trace);
        }),
    );
  }

  traceCallback(traced: Traced, position = -1, trace: Trace = {}, thisArg?: unknown, ...args: unknown[]): unknown {
    if (!this.hasSubscribers) return traced.apply(thisArg, args);
    const callback = args.at(position) as Traced;
    args.splice(position, 1, (...results: unknown[]) => {
      if (results[0]) this.#fail(trace, results[0]);
      else trace.result = results[1];
      return this.asyncStart.runStores(trace, () => {
        try {
          return callback(...results);
        } finally {
          this.asyncEnd.publish(trace);
        }
      });
    });
    return this.#span(trace, () => traced.apply(thisArg, args));
  }

  /** Runs the synchronous part of a trace between its start and end events. */
  #span(trace: Trace, run: () => unknown): unknown {
    return this.start.runStores(trace, () => {
      try {
        return run();
      } catch (error) {
        throw this.#fail(trace, error);
      } finally {
        this.end.publish(trace);
      }
    });
  }

  #fail(trace: Trace, error: unknown): unknown {
    trace.error = error;
    this.error.publish(trace);
    return error;
  }
}

export = {
  Channel,
  channel,
  hasSubscribers: (name: Name) => channels.get(name)?.hasSubscribers ?? false,
  subscribe: (name: Name, subscriber: Subscriber) => channel(name).subscribe(subscriber),
  unsubscribe: (name: Name, subscriber: Subscriber) => channel(name).unsubscribe(subscriber),
  tracingChannel: (source: string | Record<Phase, Channel>) => new TracingChannel(source),
};
