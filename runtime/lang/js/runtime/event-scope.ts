// Tells apart the events of an instance that serves more than one: requests, calls, alarms, messages and the ticks of an
// interval. The async context carries the event, so this works only in programs that include web/async-events.ts.
import { asyncContext, type Frame } from './async-context.ts';

let lastId = 0;

/** One event, with the promises and timeouts that it has started. */
export class EventScope {
  readonly id = ++lastId;
  /** Called when the last hold is released. That never happens to an event that nothing has held. */
  readonly onEnd: (() => void)[] = [];
  holds = 0;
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

/** A timeout continues the event that has set it. Any other timer begins an event. */
export function timerFrame(frame: Frame, repeats: boolean): Frame {
  const event = eventOf(frame);
  return repeats || !event || event === eventScopes.startup ? withNewEvent(frame) : frame;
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
