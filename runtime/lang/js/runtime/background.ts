// Work that continues after the response: ctx.waitUntil.
import { hasHost, host } from '../host.ts';
import { logUncaught } from './console.ts';
import { instance } from './engine.ts';
import { holdEventUntil } from './event-scope.ts';
import { untraced } from './untraced.ts';

let hasWork = false;
let sent = false;

const logFailure = (promise: unknown): Promise<unknown> => Promise.resolve(promise).catch((error) => logUncaught(error, 'waitUntil'));
export const extendEvent = (until: unknown): void => instance.event!.waitUntil(until as Promise<unknown>);

/** Reports whether the request has called waitUntil. */
export const hasBackgroundWork = (): boolean => hasWork;

export function waitUntil(promise: unknown): void {
  if (instance.keepRunning) return instance.keepRunning(promise);
  const settled = untraced(logFailure, promise);
  if (!instance.event) return;
  if (instance.resident) holdEventUntil(settled);
  untraced(extendEvent, settled);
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
