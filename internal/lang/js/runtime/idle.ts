// A Node.js server goes on working after it has responded, without telling anyone. This module gives it time for that.
import './linger.ts';
import { now } from '../web/performance.ts';
import { createTimer, hasTimeoutBefore } from '../web/timers.ts';
import { waitUntil } from './background.ts';
import { instance } from './engine.ts';
import { Exchange } from './exchange.ts';

/** Later timers are taken to be timeouts of idle connections, which would keep every instance in memory. */
const timerHorizon = 5000;
const pollInterval = 20;

/** Functions that report whether an operation is in progress. */
export const busyChecks = new Set<() => boolean>([() => Exchange.anyActive()]);

/** The handles of the sockets that do not keep a one-off command running. */
export const unreferencedSockets = new Set<unknown>();

/**
 * Call this when the response has ended. The request continues while a fetch or a short timeout is pending, or working() is true.
 * onLostTimeouts is called if later timeouts remain then.
 */
export function keepAliveUntilIdle(working?: () => boolean, onLostTimeouts?: () => void): void {
  if (!instance.event || instance.resident) return;
  const horizon = now() + timerHorizon;
  waitUntil(new Promise<void>((resolve) => {
    const check = (): void => {
      if (working?.() || hasTimeoutBefore(horizon) || [...busyChecks].some((busy) => busy())) {
        createTimer(check, pollInterval, [], false).referenced = false;
        return;
      }
      if (onLostTimeouts && hasTimeoutBefore(Infinity)) onLostTimeouts();
      resolve();
    };
    createTimer(check, 0, [], false).referenced = false;
  }));
}
