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
} = { event: undefined };
