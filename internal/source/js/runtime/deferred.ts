// A connection cannot be part of the snapshot. Node.js programs nevertheless connect to their database while they
// start, and often wait for it before they listen. Such a connection is deferred: each request opens its own, runs the
// rest of the startup, and is then served.
import { instance } from './engine.ts';

/** Called during startup. The result resolves when a request arrives. */
export function untilRequest(): Promise<void> {
  if (instance.warming) throw new Error('the warm-up request cannot open connections: choose a path for "warm" that needs no database');
  return (instance.deferred ??= Promise.withResolvers()).promise;
}
