// Passes the engine's fetch event to the program's handler, and sends the response.
import { host, prepare } from '../host.ts';
import { clientFields, clientHeaders } from '../platform/client-headers.ts';
import { isDisconnect } from '../web/client-signal.ts';
import { state } from '../web/define.ts';
import { HeaderList, type Headers } from '../web/headers.ts';
import { incomingRequest, type Request as WebRequest } from '../web/request.ts';
import { Response as WebResponse } from '../web/response.ts';
import type { Source } from '../web/source.ts';
import { resumeTimers } from '../web/timers.ts';
import { extendEvent, waitUntil } from './background.ts';
import { logException } from './console.ts';
import { instance, nodeSettings } from './engine.ts';
import { env, type Env } from './env.ts';
import { placeholder } from './host-transport.ts';
import type { Listener } from './mailbox.ts';
import { renewSeeds } from './seeds.ts';
import { catchUp, resume } from './shared.ts';
import { runTicks, ticks } from './ticks.ts';
import { transport, type Transport } from './transport.ts';
import { untraced } from './untraced.ts';

/** The third argument of a handler. */
export interface Context {
  waitUntil(promise: unknown): void;
  passThroughOnException(): void;
  props: Record<string, unknown>;
  /** Only in a Worker or a program with Durable Objects. */
  exports?: Record<string, unknown>;
  /** Only in a Worker. */
  cache?: object;
}

export type Handler = (request: Request, env: Env, ctx: Context) => Response | Promise<Response>;

/** There is no origin behind a function. */
function passThroughOnException(): void {}

let context: Context | undefined;

/** Creates the context of a request. Programs store the client's identity in it, so no two requests may share one. */
export function newContext(): Context {
  return (context = { waitUntil, passThroughOnException, props: {} });
}

/** Returns the context of the running request, for APIs that are not given it as an argument. */
export function currentContext(): Context {
  return context ?? newContext();
}

/** Sends the response to one request. */
export interface Responder extends Pick<Transport, 'requestBody' | 'newClient' | 'respond'> {
  /** Accepts a WebSocket, and passes its handle to connect. */
  upgrade?(headers: HeaderList | undefined, connect: (handle: number, open: boolean) => void): void;
}

/** The modules for resident instances and WebSocket servers register here if they are in the bundle. */
export const residency: {
  /** Takes the event with which the host starts a resident instance, and returns false for any other. */
  serve?(event: FetchEvent): boolean;
  /** Starts the Durable Object that the instance is, and returns its listener. Returns undefined in any other instance. */
  serveObject?(): Listener | undefined;
  /** Returns the function that connects the webSocket of a response to the client. */
  connectorFor?(webSocket: unknown): (handle: number, open: boolean) => void;
  /** Set once the program has created a socket that it serves itself. */
  hasSockets?: boolean;
  upgradeForDeno?(request: Request, options?: { protocol?: string }): object;
} = {};

const started = Promise.withResolvers<Handler>();
export const whenStarted: Promise<unknown> = started.promise;

let handler: Handler = async (...args) => {
  if (!instance.deferred) throw new Error(`the program has not finished starting: a top-level await${instance.loading ? ` in ${instance.loading}` : ''} never completed`);
  return (await started.promise)(...args);
};

export const callHandler: Handler = (...args) => handler(...args);

export function setHandler(h: Handler): void {
  handler = h;
  instance.started = true;
  started.resolve(h);
}

/** Receives the event that primes the engine. Afterwards the engine needs no response (Call.Prime in wasip2). */
function prime(event: FetchEvent): void {
  event.respondWith(placeholder);
  listener = nodeSettings?.shared ? serveShared : serveEvent;
}

function serveEvent(event: FetchEvent): void {
  const { url, method } = event.request;
  begin(event, method);
  if (method === 'OPTIONS' && residency.serve?.(event)) return;
  const response = dispatch(handler, url, method);
  if (!nodeSettings) event.respondWith(response);
  else if (response !== placeholder || instance.lingers) untraced(extendEvent, response); // allows waitUntil in a microtask
}

function serveShared(event: FetchEvent): void {
  const { method, unread } = resume();
  const { url } = event.request;
  begin(event, method);
  if (method === 'OPTIONS' && residency.serve?.(event)) return;
  const fields = transport.requestHeaders(); // The program may keep the request, and later the host only knows another.
  const serve = (): Response | Promise<Response> => dispatch(handler, url, method, () => clientHeaders(fields));
  const response = catchUp(unread)?.then(serve) ?? serve();
  if (response !== placeholder || instance.lingers) untraced(extendEvent, response);
}

function begin(event: FetchEvent, method: string): void {
  instance.event = event;
  instance.method = method;
  instance.warming = false; // Other hosts keep a warm-up that has not finished.
  if (instance.seeded) renewSeeds();
  resumeTimers();
  instance.deferred?.resolve();
}

let listener: (event: FetchEvent) => void = nodeSettings ? prime : serveEvent;
if (nodeSettings) host('start.prime');
addEventListener('fetch', (event) => {
  listener(event as FetchEvent);
  if (ticks.length > 0) runTicks();
});

const requestHeaders = (): Headers => clientHeaders(transport.requestHeaders());

const hasHeader = prepare<boolean>('http.hasHeader');
const findHeader = prepare<string | null>('http.header');
const headerFields = prepare<Record<string, string>>('http.headerFields');

/** Reports whether a request is the client's, and the host can be asked for its headers because they are not loaded yet. */
function canPeek(request: Request): boolean {
  return (request as unknown as WebRequest)[state]?.headers === requestHeaders && nodeSettings !== undefined && instance.event !== undefined;
}

/** Is like request.headers.get, for a header that clients' requests rarely have. It does not load the others then. */
export function rareHeader(request: Request, name: string): string | null {
  if (!canPeek(request)) return request.headers.get(name);
  return nodeSettings!.call ? findHeader(name) : hasHeader(name) ? request.headers.get(name) : null;
}

/** Returns the headers of a request as a new object, if the host can supply that. It costs a third of loading them. */
export function headerObject(request: Request, ctx: Context): Record<string, string> | undefined {
  if (instance.resident) return instance.resident.requestOf(ctx)?.headerObject(request);
  return canPeek(request) ? clientFields(headerFields('')) : undefined;
}

/** Serves a request. A synchronous handler needs no promise, each of which costs a tenth of a short request. */
export function dispatch(serve: Handler, url: string, method: string, headers = requestHeaders, to: Responder = transport): Response | Promise<Response> {
  try {
    const request = incomingRequest(url, method, headers, method === 'GET' || method === 'HEAD' ? null : requestBody(method, to), to.newClient?.());
    const result: unknown = serve(request as unknown as Request, env, newContext());
    return result instanceof WebResponse ? send(result, to) : sendLater(result, to);
  } catch (error) {
    return sendError(error, to);
  }
}

/** Clients declare even an empty body for POST, PUT and PATCH, so those need not ask the host for its length. */
function requestBody(method: string, to: Responder): Source | null {
  const body = to.requestBody();
  return method !== 'POST' && method !== 'PUT' && method !== 'PATCH' && body.length === 0 ? null : body;
}

function sendLater(result: unknown, to: Responder): Promise<Response> {
  const failed = (error: unknown): Response | Promise<Response> => sendError(error, to);
  const settled = (value: unknown): Response | Promise<Response> => {
    try {
      return value === placeholder ? placeholder : send(value, to); // see Source.answerWith
    } catch (error) {
      return failed(error);
    }
  };
  return untraced(() => Promise.resolve(result).then(settled, failed));
}

/** No Responder changes the headers that it is given. */
const jsonHeaders = new HeaderList([['content-type', 'application/json']]);

function send(result: unknown, to: Responder): Response | Promise<Response> {
  const { status, headers, content, webSocket, isJSON } = (result as WebResponse | null)?.[state] ?? convert(result)[state];
  if (!status) throw new TypeError('the handler returned Response.error() or a value that is not a Response');
  if (webSocket) {
    if (!to.upgrade || !residency.connectorFor) throw new TypeError('the response has a WebSocket, but the request did not ask for one: check its Upgrade header first');
    to.upgrade(headers?.[state], residency.connectorFor(webSocket));
    return placeholder;
  }
  const payload = content ? content.take() : '';
  // A string is never compressed, whatever a copied header says. The gateway compresses it for clients that accept that.
  if (headers && payload && typeof payload === 'string' && headers[state].values.get('content-encoding') !== 'identity') {
    headers[state].values.delete('content-encoding');
  }
  return to.respond(status, headers ? headers[state] : isJSON ? jsonHeaders : undefined, payload);
}

/** Accepts the imitations of Response that server adapters and fetch polyfills make. */
function convert(result: unknown): WebResponse {
  const response = result as Response | null | undefined;
  if (typeof response?.arrayBuffer === 'function' && typeof response.status === 'number') return new WebResponse(response.body, response);
  throw new TypeError(`the handler returned ${result === null ? 'null' : typeof result}, not a Response`);
}

/** The host recognizes an exception by the logged error together with the status (runtime/abi/exception.go). */
function sendError(error: unknown, to: Responder): Response | Promise<Response> {
  if (!isDisconnect(error)) logException(error);
  return to.respond(500, new HeaderList(), '');
}
