// Finds the request handler among the exports and registrations of a program.
import '../runtime/dispatch.ts'; // registers with the engine before addEventListener is replaced below
import type { Handler } from '../runtime/dispatch.ts';

/** The exports of the program's entry module. */
export type Program = Record<string, unknown>;

const methods = ['GET', 'HEAD', 'POST', 'PUT', 'DELETE', 'OPTIONS', 'PATCH'];
const advice = 'write export default { fetch(request, env, ctx) { return new Response("hello") } }';

let served: Handler | undefined;
const listeners: EventListener[] = [];

/** Registers the handler of a program that starts a server instead of exporting a handler. */
export function serve(handler: Handler): void {
  served = handler;
}

export function findHandler(program: Program, file: string): Handler | Promise<Handler> {
  const app = program.default as { fetch: Handler } | undefined;
  if (typeof app?.fetch === 'function') return (request, env, ctx) => app.fetch(request, env, ctx);
  if (typeof app === 'function') return app;
  if (methods.some((m) => typeof program[m] === 'function')) return routeByMethod(program as Record<string, Handler | undefined>);
  if (typeof program.fetch === 'function') return program.fetch as Handler;
  if (listeners.length) return callListeners;
  if (typeof program.handler === 'function') throw new TypeError(`${file} exports "handler", as for AWS Lambda: ${advice}`);
  if (served) return served;
  if (app === undefined) throw new TypeError(`${file} exports nothing that answers requests: ${advice}`);
  throw new TypeError(`the default export of ${file} is no function and has no fetch: ${advice}`);
}

function routeByMethod(handlers: Record<string, Handler | undefined>): Handler {
  return (request, env, ctx) => {
    const handler = handlers[request.method] ?? (request.method === 'HEAD' && handlers.GET);
    if (handler) return handler(request, env, ctx);
    return new Response(null, { status: 405, headers: { allow: methods.filter((m) => handlers[m]).join(', ') } });
  };
}

// Serves a program in the service worker format.
const callListeners: Handler = (request, _env, ctx) => {
  let response: Response | Promise<Response> | undefined;
  const event = { ...ctx, type: 'fetch', request, respondWith: (r: Response | Promise<Response>) => void (response = r) };
  for (const listener of listeners) {
    listener(event as unknown as Event);
    if (response) return response;
  }
  throw new Error('no listener for "fetch" called event.respondWith');
};

const listen = addEventListener.bind(globalThis);

Object.assign(globalThis, {
  addEventListener(type: string, listener: EventListenerOrEventListenerObject, options?: AddEventListenerOptions) {
    if (type === 'fetch') listeners.push(typeof listener === 'function' ? listener : listener.handleEvent.bind(listener));
    else listen(type, listener, options);
  },
  // The bundler replaces Deno.serve and Bun.serve with this function.
  perigeeServe(...args: (Handler | { handler?: Handler; fetch?: Handler } | undefined)[]) {
    for (const arg of args) served = (typeof arg === 'function' ? arg : (arg?.handler ?? arg?.fetch)?.bind(arg)) ?? served;
    return { finished: new Promise(() => {}), shutdown: async () => {}, stop() {}, port: 80, hostname: 'localhost' };
  },
});
