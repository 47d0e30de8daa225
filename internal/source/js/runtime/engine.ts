// The engine's own implementations of the globals that the runtime replaces.
import '../host.ts'; // captures the engine's timers too

export const {
  Response: EngineResponse,
  ReadableStream: EngineStream,
  fetch: engineFetch,
  setTimeout: engineSetTimeout,
  clearTimeout: engineClearTimeout,
  queueMicrotask: engineQueueMicrotask,
} = globalThis;

/** An instance starts, is snapshotted, and then serves exactly one request. */
export const instance: {
  /** The event of that request. It is undefined during startup. */
  event: FetchEvent | undefined;
  /** Set if a part of the startup waits for the request (deferred.ts). */
  deferred?: PromiseWithResolvers<void>;
  /** Set once the warm-up request has begun. */
  warming?: boolean;
  /** Set once the program has a handler. */
  started?: boolean;
} = { event: undefined };
