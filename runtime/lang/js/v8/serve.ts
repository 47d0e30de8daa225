// The runtime of a program with runtime = "v8". workerd supplies the Web and Node.js APIs. The bindings are the same as in
// WebAssembly, with the modules of this folder in place of those that depend on the engine (builder/source/v8.go).
//
// workerd sees only a fetch handler. Triggers and the calls of other functions arrive as requests, as they do in WebAssembly.
import { env as workerdEnv } from 'workerd:workers';
import { logException, loggingExceptions } from './console.ts';
import './fetch.ts';
import '../platform/caches.ts';
import '../platform/request-context.ts';
import { findHandler, warnOfUnusedEmailHandler, type Program } from '../platform/entry.ts';
import { locate } from '../platform/location.ts';
import type { Handler } from '../runtime/dispatch.ts';
import { instance } from '../runtime/engine.ts';
import { EventScope, eventScopes, withNewEvent } from '../runtime/event-scope.ts';
import { isDisconnect, noteIncoming } from './client-signal.ts';
import { env } from './env.ts';
import { handOver } from './handover.ts';
import { Request, Response } from './messages.ts';
import { asyncContext, callHeader, Run, runInFrame } from './run.ts';

export async function serve(program: Program, file: string): Promise<{ fetch(request: Request): Response | Promise<Response> }> {
  const handler = await findHandler(program, file);
  warnOfUnusedEmailHandler(program, console.warn);
  instance.event = {} as FetchEvent; // the bindings only test whether the startup is over
  Object.assign(eventScopes, { startup: new EventScope(), several: true, concurrent: true });
  Object.assign(workerdEnv, env); // import() with a computed name finds workerd's own cloudflare:workers

  return {
    fetch(request) {
      const { headers } = request;
      const call = headers.get(callHeader);
      if (!call) return new Response(null); // the node's probe

      const [token, logTag, classes, cache] = call.split(' ');
      const run = new Run(token, logTag, classes);
      if (cache === 'uncached') void run.assumeEmptyCache();
      const frame = new Map<object, unknown>().set(Run, run).set(EventScope, new EventScope());
      return runInFrame(frame, respond, undefined, [handler, request, run]);
    },
  };
}

async function respond(handler: Handler, request: Request, run: Run): Promise<Response> {
  let response: Response;
  try {
    response = await handler(clientRequest(request, run), env, run.context);
    if (!(response instanceof Response) || !response.status) throw new TypeError('the handler returned Response.error() or a value that is not a Response');
    if (response.bodyUsed) throw new TypeError('the body of the response has already been used: create a Response for each request');
    response = withoutEncoder(handOver(response));
  } catch (error) {
    if (!isDisconnect(error)) logException(error);
    response = new Response(null, { status: 500 });
  }

  const hasWork = run.respond();
  if (!hasWork && response.status !== 500) return response;

  response = new Response(response.body, response); // its headers may be immutable
  response.headers.set(callHeader, `${hasWork ? 'working' : 'done'} ${encodeURIComponent(run.exception.toWellFormed())}`);
  return response;
}

/**
 * workerd would compress a body as its Content-Encoding says, even one that is compressed already. As in WebAssembly, the node
 * removes that header from a plain body instead, and the gateway compresses it for the clients that accept that.
 */
function withoutEncoder(response: Response): Response {
  const { headers } = response;
  if (!headers.has('content-encoding') || !response.body || response.status === 206) return response;

  const { body, status, statusText } = response;
  return new Response(body, { status, statusText, headers, encodeBody: 'manual' } as ResponseInit);
}

/** Removes the token, and describes the client as Cloudflare does (see platform/client-headers.ts). */
function clientRequest(received: Request, run: Run): Request {
  const fields = received.headers; // each access is a call into workerd
  const cf = locate({ find: (name) => fields.get(name) ?? undefined });
  const request = new Request(received, { cf } as RequestInit);
  noteIncoming(request);
  const { headers } = request;
  headers.delete(callHeader);
  headers.set('x-forwarded-proto', received.url.split(':', 1)[0]); // workerd has moved it into the URL

  const address = headers.get('x-forwarded-for');
  if (address) {
    headers.set('cf-connecting-ip', address);
    headers.set('x-real-ip', address);
    headers.set('x-vercel-forwarded-for', address);
    headers.set('cf-ipcountry', cf.country ?? 'XX');
    headers.set('cf-ray', `${run.id}-${cf.colo}`);
  }
  return request;
}

// workerd calls the listeners of a WebSocket without an async context. They get that of their request, with an event of their own.
const boundListeners = new WeakMap<WebSocket, WeakMap<EventListener, EventListener>>();

function bound(socket: WebSocket, listener: EventListenerOrEventListenerObject): EventListenerOrEventListenerObject {
  if (typeof listener !== 'function') return listener;
  if (!boundListeners.has(socket)) boundListeners.set(socket, new WeakMap());

  const listeners = boundListeners.get(socket)!;
  const { frame } = asyncContext;
  if (!listeners.has(listener)) listeners.set(listener, (event) => runInFrame(withNewEvent(frame), loggingExceptions(listener, 'a WebSocket handler'), socket, [event]));
  return listeners.get(listener)!;
}

for (const method of ['addEventListener', 'removeEventListener'] as const) {
  WebSocket.prototype[method] = function (this: WebSocket, type: string, listener: EventListenerOrEventListenerObject, options?: boolean | EventListenerOptions) {
    EventTarget.prototype[method].call(this, type, bound(this, listener), options);
  };
}
