// Takes the events of WebSockets and channels, and of the requests to a resident instance. The host's side is runtime/host/mailbox.
import { host, prepare, prepareNumbered, prepareSignal, waits, whenReady } from '../host.ts';
import type { Bytes } from '../web/source.ts';
import { asyncContext, type Frame } from './async-context.ts';
import { normalClose } from './close-error.ts';
import { uncaught } from './console.ts';
import { engineSetTimeout, instance } from './engine.ts';
import { eventScopes, withNewEvent } from './event-scope.ts';
import { runTicks, ticks } from './ticks.ts';

export const enum Kind { Request = 1, Text, Bytes, Close, Open, Writable, Error, Stop, Call, Fetch, Alarm, Last, Idle }
const kinds = 16;
/** The digits before the text of an event that mailbox.next returns in one piece. */
const numberWidth = 16;

/** The results of the operations that write. */
export const enum Written { Closed, Sent, Full }

export const abnormalClose = 1006;

export type Listener = (kind: Kind, data: string | Bytes, handle: number) => void;

/** Takes the events of one handle. */
export interface Subscriber {
  receive: Listener;
  /** The async context in which it receives them. */
  readonly frame: Frame;
  /** The request of a shared instance to which the handle belongs. */
  readonly request: number;
  /** Each message of a socket has its own EventScope. */
  readonly isSocket?: boolean;
}

const deliverNext = prepareNumbered('mailbox.next', 'inline', numberWidth, deliver);
const awaitEvent = prepareSignal('mailbox.wait');
const eventData = prepare<string | Bytes>('mailbox.data');

/** Four tabs. A long text of a channel that begins with them is delivered as bytes (rpc/attachments.ts). */
export const textMarker = 0x09090909;
const channelData = prepare<string | Bytes>('mailbox.data', true, (text) => new DataView(text.buffer).getUint32(0) === textMarker);

const listeners = new Map<number, Subscriber>();
/** Receives the events that have no listener. Only a resident instance has it. */
let fallback: Listener | undefined;
let fallbackFrame: Frame;
let waiting = false;
let lastRequest = 0;

/** Passes the events of a handle to a subscriber, until the close event or forget. */
export function subscribe(handle: number, subscriber: Subscriber): void {
  listeners.set(handle, subscriber);
  wait();
}

/** A handle that may end before the next event can put off its subscription. This function is then called before that event. */
export const postponed: { subscribe: (() => void) | undefined } = { subscribe: undefined };

/** Subscribes a listener in the current async context. */
export function listen(handle: number, receive: Listener, isSocket = false): void {
  subscribe(handle, { receive, frame: asyncContext.frame, request: instance.requests, isSocket });
}

export function listenToRest(listener: Listener): void {
  fallback = listener;
  fallbackFrame = asyncContext.frame;
  wait();
}

export function forget(handle: number): void {
  listeners.delete(handle);
}

/** Returns the sockets and channels of the current request. */
const openHandles = (): number[] => [...listeners.keys()].filter((handle) => listeners.get(handle)!.request === instance.requests);

/** Closes a handle as the end of its request would, and tells its listener. */
function closeHandle(handle: number): void {
  if (!listeners.has(handle)) return;
  host('stream.close', handle, normalClose, '');
  deliverClose(handle);
}

const deliverClose = (handle: number): void => deliver(handle * kinds + Kind.Close, `${abnormalClose} `);

instance.handles = { open: openHandles, close: closeHandle };

/** Asks for the next message, or the next chunk of a request body. */
export function readNext(handle: number): void {
  host('stream.read', handle);
}

/** Begins to wait for the next event, which then precedes the timers that are set later. */
export function wait(): void {
  if (waiting) return;
  waiting = true;
  if (waits.pending) return void whenReady(takeEvent, 'mailbox.wait');
  awaitEvent();
  engineSetTimeout(takeEvent, 0); // as in whenReady, but cheaper, and never held by an input gate
}

/** Handles one event. The engine runs the microtasks before the next. */
function takeEvent(): void {
  if (postponed.subscribe) { // while waiting is still set, because the next wait must begin after this event
    postponed.subscribe();
    postponed.subscribe = undefined;
  }
  waiting = false;
  if (lastRequest !== instance.requests) {
    lastRequest = instance.requests;
    for (const [handle, { request }] of listeners) if (request !== lastRequest) deliverClose(handle);
  }
  deliverNext();
  if (ticks.length > 0) runTicks();
  if (!waiting && (fallback || listeners.size > 0)) wait();
}

/** Passes an event, in the form of mailbox.next, to its listener. runInFrame would cost as much as five calls. */
function deliver(event: number, text?: string): void {
  if (!event) return;
  const kind: Kind = event % kinds;
  const handle = (event - kind) / kinds;
  const subscriber = listeners.get(handle);
  const data = text ?? (kind === Kind.Call || (subscriber && !subscriber.isSocket) ? channelData('') : eventData(''));
  const previous = asyncContext.frame;
  if (kind === Kind.Close) forget(handle);
  try {
    if (subscriber) {
      asyncContext.frame = subscriber.isSocket ? withNewEvent(subscriber.frame) : subscriber.frame;
      subscriber.receive(kind, data, handle);
    } else if (fallback) {
      asyncContext.frame = eventScopes.startup ? withNewEvent(fallbackFrame) : fallbackFrame;
      fallback(kind, data, handle);
    }
    asyncContext.frame = previous;
  } catch (error) {
    asyncContext.frame = previous;
    uncaught.handle(error, 'an event handler');
  }
}
