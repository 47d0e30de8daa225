// With isolation = "shared", an instance serves one request after another and is frozen in between. The host's side is
// runtime/abi/wasihttp/enginereuse.go.
import { prepare } from '../host.ts';
import { receivedLengths } from '../web/headers.ts';
import { resumeClock } from '../web/performance.ts';
import { createTimer, hasOverdueTimer, markEarlierTimers } from '../web/timers.ts';
import { asyncContext, type Frame } from './async-context.ts';
import { forgetBackgroundWork } from './background.ts';
import { instance } from './engine.ts';
import { eventScopes, withNewEvent } from './event-scope.ts';
import { Exchange } from './exchange.ts';

const describeRequest = prepare<[method: string, age: number, unread: boolean]>('instance.resume');

/** The stores that top-level code has entered. Every request begins with them. */
let startupFrame: Frame;

/** Clears what the previous request left. The result says whether a socket has received something meanwhile. */
export function resume(): { method: string; unread: boolean } {
  const { 0: method, 1: age, 2: unread } = describeRequest('');
  resumeClock(age);
  if (instance.requests++ === 0) {
    startupFrame = asyncContext.frame;
  } else {
    forgetBackgroundWork();
    markEarlierTimers();
    receivedLengths.clear();
    Exchange.failAll();
  }
  eventScopes.several = true;
  asyncContext.frame = withNewEvent(startupFrame); // enterWith in a handler would otherwise last into the next request
  return { method, unread };
}

/** A closed connection takes a few turns of the event loop to reach its pool: data, end, then close. */
const catchUpTurns = 6;

/**
 * Runs the timers and socket events that a running process would have handled by now. Otherwise the handler could use a
 * cache entry that has expired, or a connection that the server has closed.
 */
export function catchUp(unread: boolean): Promise<void> | undefined {
  if (!unread && (instance.requests === 1 || !hasOverdueTimer())) return undefined;
  return new Promise((resolve) => {
    let turns = unread ? catchUpTurns : 1;
    const next = (): void => void (turns-- > 0 ? createTimer(next, 0, [], false) : resolve());
    next();
  });
}
