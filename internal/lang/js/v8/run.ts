// The request that the running code belongs to. Stands for runtime/async-context.ts, background.ts and dispatch.ts. The node's
// side, with a description of the headers, is internal/container/process/attribution.go.
import { AsyncLocalStorage } from 'node:async_hooks';
import { waitUntil as keepAlive } from 'workerd:workers';
import type { Frame } from '../runtime/async-context.ts';
import type { Context } from '../runtime/dispatch.ts';
import { logException } from './console.ts';
import { node } from './env.ts';

export const callHeader = 'perigee-call';

/** One request with its background work. */
export class Run {
  readonly context: Context = { waitUntil: (work) => this.waitUntil(work), passThroughOnException() {}, props: {} };
  /** The first line of the last error that was logged. */
  exception = '';
  private pendingWork = 0;
  private responded = false;
  /** Keeps the notices to the node in order. */
  private lastNotice: Promise<unknown> | undefined;

  /** classes is the node's description of the classes of Durable Objects (object-ids.ts). */
  constructor(readonly token: string, readonly logTag: string, readonly classes: string | undefined) {}

  /** The request ID. In the tag, a trace ID may follow it. */
  get id(): string {
    return this.logTag.split('_', 1)[0];
  }

  /** Notes that the response is leaving, and reports whether it has to announce background work. */
  respond(): boolean {
    this.responded = true;
    return this.pendingWork > 0;
  }

  private waitUntil(work: unknown): void {
    if (this.responded && this.pendingWork === 0) void this.notify('PUT');
    this.pendingWork++;

    keepAlive(Promise.resolve(work).catch(logException).then(() => {
      this.pendingWork--;
      return this.responded && this.pendingWork === 0 ? this.notify('DELETE') : undefined;
    }));
  }

  private notify(method: string): Promise<unknown> {
    const send = (): Promise<unknown> => node.fetch('http://work.node.internal/', { method, headers: { [callHeader]: this.token } }).catch(logException);
    this.lastNotice = this.lastNotice?.then(send) ?? send();
    return this.lastNotice;
  }
}

const frames = new AsyncLocalStorage<Frame>();

export const asyncContext = {
  get frame(): Frame {
    return frames.getStore();
  },
};

export function runInFrame<A extends unknown[], R>(frame: Frame, callback: (...args: A) => R, self: unknown, args: A): R {
  return frames.run(frame, () => Reflect.apply(callback, self, args));
}

export function bindFrame<A extends unknown[], R>(callback: (...args: A) => R): (...args: A) => R {
  const { frame } = asyncContext;
  return function (this: unknown, ...args) {
    return runInFrame(frame, callback, this, args);
  };
}

/** Returns undefined in top-level code, and in the few callbacks for which workerd keeps no async context. */
export const currentRun = (): Run | undefined => frames.getStore()?.get(Run) as Run | undefined;

export function currentContext(): Context {
  return currentRun()?.context ?? { waitUntil: (work) => keepAlive(Promise.resolve(work).catch(logException)), passThroughOnException() {}, props: {} };
}

export const waitUntil = (work: unknown): void => currentContext().waitUntil(work);

export const rareHeader = (request: Request, name: string): string | null => request.headers.get(name);
