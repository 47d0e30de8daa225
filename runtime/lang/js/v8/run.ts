// The request that the running code belongs to. Stands for runtime/async-context.ts, background.ts and dispatch.ts. The node's
// side, with a description of the headers, is runtime/container/process/attribution.go.
import { AsyncLocalStorage } from 'node:async_hooks';
import { waitUntil as keepAlive } from 'workerd:workers';
import type { Frame } from '../runtime/async-context.ts';
import type { Context } from '../runtime/dispatch.ts';
import { logException, logUncaught } from './console.ts';
import { node } from './env.ts';

export const callHeader = 'perigee-call';

/** Most background work ends within this time, and so never asks the node for its deadline. */
const firstQuestionMs = 1000;

/** A framework takes a few microtasks to reach its lookup in the Cache API. */
const emptyCacheMicrotasks = 32;

const workFailed = (error: unknown): void => logUncaught(error, 'waitUntil');

/** The promises of waitUntil that overlap in time. */
interface Work {
  pending: number;
  /** workerd cancels the request's timers and calls once the response is complete and this has settled. */
  end: PromiseWithResolvers<unknown>;
  /** A timer keeps its async context, and with that all that a framework has stored for the request. */
  timer?: ReturnType<typeof setTimeout>;
}

/** One request with its background work. */
export class Run {
  readonly context: Context = { waitUntil: (work) => this.waitUntil(work), passThroughOnException() {}, props: {} };
  /** The first line of the last error that was logged. */
  exception = '';
  isCacheEmpty = false;
  private work: Work | undefined;
  private writes: Set<Promise<unknown>> | undefined;
  private responded = false;
  /** Keeps the notices to the node in order. */
  private lastNotice: Promise<unknown> | undefined;

  /** classes is the node's description of the classes of Durable Objects (object-ids.ts). */
  constructor(readonly token: string, readonly logTag: string, readonly classes: string | undefined) {}

  /** The request ID. In the tag, a trace ID may follow it. */
  get id(): string {
    return this.logTag.split('_', 1)[0];
  }

  /** Holds only until the microtasks end: after any timer or I/O, the request could know of an entry that was stored meanwhile. */
  async assumeEmptyCache(): Promise<void> {
    this.isCacheEmpty = true;
    for (let i = 0; i < emptyCacheMicrotasks; i++) await undefined;
    this.isCacheEmpty = false;
  }

  /** Lets a write that the program does not await outlast the response. In WebAssembly, the node has it by then. */
  trackWrite(write: Promise<unknown>): void {
    const writes = (this.writes ??= new Set()).add(write);
    const forget = (): boolean => writes.delete(write);
    write.then(forget, forget);
  }

  /** Notes that the response is leaving, and reports whether it has to announce background work. */
  respond(): boolean {
    if (this.writes?.size) this.waitUntil(Promise.allSettled(this.writes));
    this.responded = true;
    return this.work !== undefined;
  }

  private waitUntil(promise: unknown): void {
    const work = this.work ?? this.beginWork();
    work.pending++;
    keepAlive(work.end.promise);

    void Promise.resolve(promise).catch(workFailed).then(() => {
      work.pending--;
      if (work.pending === 0) this.endWork(work);
    });
  }

  private beginWork(): Work {
    const work = { pending: 0, end: Promise.withResolvers() };
    this.work = work;
    if (this.responded) void this.notify('PUT');
    this.enforceDeadline(work).catch(logException);
    return work;
  }

  private endWork(work: Work): void {
    if (this.work !== work) return;
    this.work = undefined;
    clearTimeout(work.timer);
    work.end.resolve(this.responded && this.notify('DELETE'));
  }

  /** workerd has no limit of its own. The time counts from the end of the response, which only the node sees. */
  private async enforceDeadline(work: Work): Promise<void> {
    let answer = { ms: firstQuestionMs, final: false };
    for (;;) {
      await new Promise((resolve) => (work.timer = setTimeout(resolve, answer.ms)));
      if (this.work !== work) return;
      if (answer.final) break;

      answer = (await (await this.notify('GET'))?.json()) ?? answer;
      this.responded ||= answer.final; // the client may have left without a response
    }

    console.warn('the work of waitUntil was canceled at its time limit: raise limits.timeout, or use a queue');
    this.endWork(work);
  }

  private notify(method: string): Promise<Response | void> {
    const send = (): Promise<Response | void> => node.fetch('http://work.node.internal/', { method, headers: { [callHeader]: this.token } }).catch(logException);
    const sent = this.lastNotice?.then(send) ?? send();
    this.lastNotice = sent;
    return sent;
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

/** V8 carries the frame across each await, so nothing follows promises here. */
export const unfollowed = <T>(promise: T): T => promise;

/** Returns undefined in top-level code, and in the few callbacks for which workerd keeps no async context. */
export const currentRun = (): Run | undefined => frames.getStore()?.get(Run) as Run | undefined;

export function currentContext(): Context {
  return currentRun()?.context ?? { waitUntil: (work) => keepAlive(Promise.resolve(work).catch(workFailed)), passThroughOnException() {}, props: {} };
}

export const waitUntil = (work: unknown): void => currentContext().waitUntil(work);

export const rareHeader = (request: Request, name: string): string | null => request.headers.get(name);
