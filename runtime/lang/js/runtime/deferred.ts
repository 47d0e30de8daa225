// A connection cannot be part of the snapshot. Node.js programs nevertheless connect to their database while they
// start, and often wait for it before they listen. Such a connection is deferred: each request opens its own, runs the
// rest of the startup, and is then served.
import { host } from '../host.ts';
import { instance } from './engine.ts';

/** Starts a network operation at once during a request, or else when the request arrives. */
export async function inRequest<T>(operation: () => Promise<T>): Promise<T> {
  if (!instance.event) await untilRequest();
  try {
    return await operation();
  } catch (error) {
    // The engine does not report a top-level await that fails during a request.
    if (!instance.started) console.error(`a connection from top-level code failed: ${error}`);
    throw error;
  }
}

/** Resolves when the first request arrives, or when a long-lived instance starts. */
export function untilRequest(): Promise<void> {
  if (instance.warming) {
    instance.missed = 'the network';
    throw new Error('the warm-up request cannot open connections: choose a path for "warm" that needs no database');
  }
  try {
    host('start.deferred');
  } catch {
    // Other hosts accept any top-level code that has not finished.
  }
  return (instance.deferred ??= Promise.withResolvers()).promise;
}
