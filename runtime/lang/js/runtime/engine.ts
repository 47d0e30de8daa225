// The engine's own implementations of the globals that the runtime replaces.
import { host } from '../host.ts'; // captures the engine's timers too
import type { ResidentRequest } from './resident.ts';

export const {
  Response: EngineResponse,
  ReadableStream: EngineStream,
  fetch: engineFetch,
  setTimeout: engineSetTimeout,
  clearTimeout: engineClearTimeout,
  queueMicrotask: engineQueueMicrotask,
} = globalThis;

/** An instance starts, is snapshotted, and then serves one request. A shared instance serves several, one at a time. */
export const instance: {
  /** The event of the request. It is undefined during startup. */
  event: FetchEvent | undefined;
  /** The method of the request. */
  method: string;
  /** The number of requests that a shared instance has begun. */
  requests: number;
  /** Set if a part of the startup waits for the request (deferred.ts). */
  deferred?: PromiseWithResolvers<void>;
  /** Set while the startup does the work of a request: that of a warm-up request, or that of preload.ts. */
  warming?: boolean;
  /** Set if that work has needed something that only a request has. It names the thing. */
  missed?: string;
  /** Set if the program is expected to call waitUntil (linger.ts). */
  lingers?: boolean;
  /** Set if the program's handlers run on when their client leaves (disconnect.ts). */
  outlives?: boolean;
  /** Set while the seeds of a library are those of the snapshot (seeds.ts). */
  seeded?: boolean;
  /** Set while the instance takes concurrent requests (resident.ts). */
  resident?: { requestOf(ctx: object): ResidentRequest | undefined; hold(): (() => void) | undefined };
  /** Replaces waitUntil in a Durable Object, and after a disconnect (disconnect.ts). */
  keepRunning?: (promise: unknown) => void;
  /** Returns the sockets and channels of the request, and closes one. Only a program with mailbox.ts has any. */
  handles?: { open(): number[]; close(handle: number): void };
  /** The file whose top-level code is running. */
  loading?: string;
  /** The exports of the entry module. */
  program?: Record<string, unknown>;
  /** Set once the program has a handler. */
  started: boolean;
} = { event: undefined, method: '', requests: 0, started: false };

/** The number of queued jobs that repeat until the others have run (jobs.ts). They must not wait for each other. */
export const jobs = { repeating: 0 };

interface NodeSettings {
  shared: boolean;
  single?: boolean;
  server?: boolean;
  command?: string[];
  modified?: number;

  // These name the host operations that nodes of 0.10 lack.
  call?: boolean;
  forward?: boolean;
  bytes?: boolean;
}

function readSettings(): NodeSettings | undefined {
  try {
    return host('start.settings');
  } catch {
    return undefined;
  }
}

/** Undefined on other hosts (runtime/abi/wasihttp/enginestart.go). */
export const nodeSettings = readSettings();
