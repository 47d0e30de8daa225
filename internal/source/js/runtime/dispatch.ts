// Passes the engine's fetch event to the program's handler. An instance serves exactly one request.
import { logException } from './console.ts';
import { env, type Env } from './env.ts';

/** The third argument of a handler. */
export interface Context {
  waitUntil(promise: unknown): void;
  passThroughOnException(): void;
  props: Record<string, unknown>;
}

export type Handler = (request: Request, env: Env, ctx: Context) => Response | Promise<Response>;

let handler: Handler | undefined;
let event: FetchEvent | undefined;

export const context: Context = {
  waitUntil: (promise) => event?.waitUntil(Promise.resolve(promise).catch(logException)),
  passThroughOnException() {},
  props: {},
};

export function setHandler(h: Handler): void {
  handler = h;
}

/** Serves one request during startup, so that the snapshot contains compiled functions and filled caches. */
export async function warmUp(path: string): Promise<void> {
  const response = await handler?.(new Request(new URL(path, 'http://localhost')), env, context);
  await response?.arrayBuffer();
}

// The engine crashes if performance.now is called before there is a request.
const now = performance.now.bind(performance);
performance.now = () => (event ? now() : 0);

addEventListener('fetch', (e) => {
  event = e as FetchEvent;
  event.respondWith(respond(event.request));
});

// A synchronous handler is served without promises: each one costs a twentieth of a short request.
function respond(request: Request): Response | Promise<Response> {
  try {
    if (!handler) throw new Error('the program has not finished starting: a top-level await never completed');
    const response = handler(request, env, context);
    return response instanceof Response ? checked(response) : Promise.resolve(response).then(checked).catch(failed);
  } catch (e) {
    return failed(e);
  }
}

function checked(response: unknown): Response {
  if (!(response instanceof Response)) throw new TypeError(`the handler returned ${response === null ? 'null' : typeof response}, not a Response`);
  return Object.hasOwn(response, 'body') ? new Response(response.body, response) : response; // see Response.prototype.clone
}

function failed(thrown: unknown): Response {
  logException(thrown);
  return new Response(null, { status: 500 });
}
