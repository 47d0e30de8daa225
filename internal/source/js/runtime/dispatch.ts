// Passes the engine's fetch event to the program's handler, and sends the response.
import { state } from '../web/define.ts';
import { HeaderList, receivedHeaders, type Headers } from '../web/headers.ts';
import { incomingRequest } from '../web/request.ts';
import { Response as WebResponse } from '../web/response.ts';
import { resumeTimers } from '../web/timers.ts';
import { waitUntil } from './background.ts';
import { logException } from './console.ts';
import { instance } from './engine.ts';
import { env, type Env } from './env.ts';
import { transport } from './transport.ts';

/** The third argument of a handler. */
export interface Context {
  waitUntil(promise: unknown): void;
  passThroughOnException(): void;
  props: Record<string, unknown>;
}

export type Handler = (request: Request, env: Env, ctx: Context) => Response | Promise<Response>;

export const context: Context = {
  waitUntil,
  passThroughOnException() {}, // there is no origin behind a function
  props: {},
};

const started = Promise.withResolvers<Handler>();

let handler: Handler = async (...args) => {
  if (!instance.deferred) throw new Error('the program has not finished starting: a top-level await never completed');
  return (await started.promise)(...args);
};

export function setHandler(h: Handler): void {
  handler = h;
  instance.started = true;
  started.resolve(h);
}

addEventListener('fetch', (e) => {
  const event = (instance.event = e as FetchEvent);
  const { url, method } = event.request;
  resumeTimers();
  instance.deferred?.resolve();
  event.respondWith(dispatch(handler, url, method));
});

const requestHeaders = (): Headers => receivedHeaders(transport.requestHeaders());

/** Serves a request. A synchronous handler needs no promise, each of which costs a twentieth of a short request. */
export function dispatch(serve: Handler, url: string, method: string): Response | Promise<Response> {
  try {
    const request = incomingRequest(url, method, requestHeaders, method === 'GET' || method === 'HEAD' ? null : transport.requestBody());
    const result: unknown = serve(request as unknown as Request, env, context);
    return result instanceof WebResponse ? send(result) : sendLater(result);
  } catch (error) {
    return sendError(error);
  }
}

async function sendLater(result: unknown): Promise<Response> {
  try {
    return send(await result);
  } catch (error) {
    return sendError(error);
  }
}

function send(result: unknown): Response | Promise<Response> {
  const { status, headers, content } = (result as WebResponse | null)?.[state] ?? convert(result)[state];
  if (!status) throw new TypeError('the handler returned Response.error() or a value that is not a Response');
  const payload = content ? content.take() : '';
  // A string is never compressed, whatever a copied header says. The gateway compresses it for clients that accept that.
  if (headers && payload && typeof payload === 'string' && headers[state].values.get('content-encoding') !== 'identity') {
    headers[state].values.delete('content-encoding');
  }
  return transport.respond(status, headers?.[state], payload);
}

/** Accepts the imitations of Response that server adapters and fetch polyfills make. */
function convert(result: unknown): WebResponse {
  const response = result as Response | null | undefined;
  if (typeof response?.arrayBuffer === 'function' && typeof response.status === 'number') return new WebResponse(response.body, response);
  throw new TypeError(`the handler returned ${result === null ? 'null' : typeof result}, not a Response`);
}

/** The host recognizes an exception by the logged error together with the status (runtime/abi/exception.go). */
function sendError(error: unknown): Response | Promise<Response> {
  logException(error);
  return transport.respond(500, new HeaderList(), '');
}
