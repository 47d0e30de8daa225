// Stands for web/client-signal.ts. workerd either lets the signal of an incoming request abort every call that inherits it, or
// none. For the mode "explicit", requests keep a signal of the second kind, and the program sees an ordinary one that follows it.
import { config } from '../platform/config.ts';
import { bindFrame } from './run.ts';

const message = 'The client has disconnected';

const { AbortController, Request } = globalThis;
const nativeGetter = Object.getOwnPropertyDescriptor(Request.prototype, 'signal')?.get; // missing at the earliest dates
const nativeSignal = (request: Request): AbortSignal => nativeGetter?.call(request) ?? request.signal;

/** The signals of incoming requests that abort no call, with their followers. */
const followers = new WeakMap<AbortSignal, AbortSignal | undefined>();

export const isDisconnect = (error: unknown): boolean => error instanceof DOMException && error.message === message;

export function noteIncoming(request: Request): void {
  if (config.requestSignal === 'explicit' || config.requestSignal === 'events') followers.set(nativeSignal(request), undefined);
}

export function callSignal(request: Request): AbortSignal | undefined {
  const signal = nativeSignal(request);
  return followers.has(signal) ? undefined : signal;
}

function follow(signal: AbortSignal): AbortSignal {
  const controller = new AbortController();
  const abort = bindFrame(() => controller.abort(signal.reason ?? new DOMException(message, 'AbortError')));
  if (signal.aborted) abort();

  // workerd misses a disconnect while it copies a fetched body by itself. The node then sends the second event.
  for (const event of ['abort', 'perigee-left']) signal.addEventListener(event, abort);

  followers.set(signal, controller.signal);
  return controller.signal;
}

if (config.requestSignal === 'explicit') {
  Object.defineProperty(Request.prototype, 'signal', {
    get(this: Request): AbortSignal {
      return callSignal(this) ?? followers.get(nativeSignal(this)) ?? follow(nativeSignal(this));
    },
  });
}
