// Work that continues after the response: ctx.waitUntil.
import { hasHost, host } from '../host.ts';
import { logException } from './console.ts';
import { instance } from './engine.ts';
import { holdEventUntil } from './event-scope.ts';

let hasWork = false;
let sent = false;

export function waitUntil(promise: unknown): void {
  if (instance.keepRunning) return instance.keepRunning(promise);
  const settled = Promise.resolve(promise).catch(logException);
  if (!instance.event) return;
  if (instance.resident) holdEventUntil(settled);
  instance.event.waitUntil(settled);
  if (hasHost && !hasWork) host('http.linger', sent);
  hasWork = true;
}

/** Releases the client, which would otherwise wait for the background work. */
export function responseSent(): void {
  if (!instance.event) return;
  sent = true;
  if (hasWork) host('http.linger', true);
}

export function forgetBackgroundWork(): void {
  hasWork = sent = false;
}
