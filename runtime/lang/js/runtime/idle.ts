// A Node.js server goes on working after it has responded, without telling anyone. This module gives it time for that. Only a
// program with linger.ts releases its client meanwhile.
import { host } from '../host.ts';
import { now } from '../web/performance.ts';
import { createTimer, hasReferencedTimer, hasTimeoutBefore, hasTimers } from '../web/timers.ts';
import { waitUntil } from './background.ts';
import { engineSetTimeout, instance, nodeSettings } from './engine.ts';
import { Exchange } from './exchange.ts';
import { untraced } from './untraced.ts';

/** Later timers are taken to be timeouts of idle connections, which would keep every instance in memory. */
export const timerHorizon = 5000;
const pollInterval = 20;

/** Functions that report whether an operation is in progress. */
export const busyChecks = [(ignored?: Exchange[]): boolean => Exchange.anyActive(ignored)];

export function isBusy(ignored?: Exchange[]): boolean {
  for (let i = 0; i < busyChecks.length; i++) if (busyChecks[i](ignored)) return true;
  return false;
}

/** The handles of the sockets that do not keep a one-off command running. */
export const unreferencedSockets = new Set<unknown>();
/** The handles of all open sockets. */
export const openSockets = new Set<unknown>();

/** Reports whether anything but its server would keep a Node.js process running. */
export function hasReferencedWork(ignoredHandles?: Set<number>): boolean {
  if (hasReferencedTimer() || isBusy() || openSockets.size > unreferencedSockets.size) return true;
  return instance.handles?.open().some((handle) => !ignoredHandles?.has(handle)) ?? false;
}

/**
 * Call this when the response has ended. The request continues while a fetch or a short timeout is pending, or working() is true.
 * onLostTimeouts is called if later timeouts remain then.
 */
export function keepAliveUntilIdle(working?: () => boolean, onLostTimeouts?: () => void): void {
  if (!instance.event || instance.resident) return;
  waitUntil(new Promise<void>((resolve) => whenIdle(resolve, working, onLostTimeouts)));
}

/** Tells the host if a request ends before the timers that were set after the one with the given ID. A shared instance keeps them. */
export function reportLostTimers(after: number): void {
  try {
    if (!nodeSettings?.shared && hasReferencedTimer(after)) host('http.lostTimers');
  } catch {
    // Other hosts log nothing.
  }
}

/** Is keepAliveUntilIdle for a caller that already holds the request, and releases it in done. It does not wait for the ignored calls. */
export function whenIdle(done: () => void, working?: () => boolean, onLostTimeouts?: () => void, ignored?: Exchange[]): void {
  let horizon: number | undefined; // counted from the first check, and often not needed
  const check = (): void => {
    if ((hasTimers() && hasTimeoutBefore((horizon ??= now() + timerHorizon))) || working?.() || isBusy(ignored)) {
      horizon ??= now() + timerHorizon;
      createTimer(check, pollInterval, [], false).referenced = false;
      return;
    }
    if (onLostTimeouts && hasTimeoutBefore(Infinity)) onLostTimeouts();
    untraced(done);
  };
  if (hasTimers()) createTimer(check, 0, [], false).referenced = false; // It follows those that are due.
  else engineSetTimeout(check, 0);
}
