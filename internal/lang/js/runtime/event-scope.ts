// Tells apart the events of an instance that serves more than one: requests, calls, alarms, messages and the ticks of an
// interval. The async context carries the event, so this works only in programs that include web/async-events.ts.
import { asyncContext, type Frame } from './async-context.ts';

let lastId = 0;
let lastTransaction = 0;

/** Returns the number of the latest transaction of any event. */
export const latestTransaction = (): number => lastTransaction;

/** One event, with the promises and timeouts that it has started. */
export class EventScope {
  readonly id = ++lastId;
  /** Called when the last hold is released. That never happens to an event that nothing has held. */
  readonly onEnd: (() => void)[] = [];
  holds = 0;
  /** The numbers of the transactions that it has not ended, by connection. */
  transactions: Map<object, number> | undefined;

  noteTransaction(connection: object): void {
    this.transactions ??= new Map();
    if (!this.transactions.has(connection)) this.transactions.set(connection, ++lastTransaction);
  }
}

export const eventScopes: {
  /** The event of top-level code. It is undefined unless the program tracks events. */
  startup?: EventScope;
  /** Set once the instance is known to serve more than one event. */
  several?: boolean;
  /** Set if they can overlap. */
  concurrent?: boolean;
} = {};

const eventOf = (frame: Frame): EventScope | undefined => frame?.get(EventScope) as EventScope | undefined;

/** Returns undefined if there is only one event, or if the running code cannot be attributed. */
export function currentEvent(): EventScope | undefined {
  return eventScopes.several ? eventOf(asyncContext.frame) : undefined;
}

export function withNewEvent(frame: Frame): Frame {
  return eventScopes.startup && eventScopes.several ? new Map(frame).set(EventScope, new EventScope()) : frame;
}

/**
 * A timeout continues the event that has set it, unless it would join a transaction that has begun since: a delayed save
 * often has the changes of other clients. Any other timer begins an event.
 */
export function timerFrame(frame: Frame, repeats: boolean, setAfterTransaction: number): Frame {
  const event = eventOf(frame);
  if (repeats || !event || event === eventScopes.startup) return withNewEvent(frame);
  const open = event.transactions;
  return open?.size && Math.min(...open.values()) > setAfterTransaction ? withNewEvent(frame) : frame;
}

/** Keeps the current event from ending until the result is called, which must happen at most once. */
export function holdEvent(): (() => void) | undefined {
  const event = currentEvent();
  if (!event) return undefined;
  event.holds++;
  return () => {
    if (--event.holds === 0) event.onEnd.forEach((callback) => callback());
  };
}

/** The caller must handle a rejection. */
export function holdEventUntil(promise: Promise<unknown>): void {
  const release = holdEvent();
  if (release) promise.then(release, release);
}
