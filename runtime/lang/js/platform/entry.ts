// Finds the request handler among the exports and registrations of a program.
import '../runtime/dispatch.ts'; // registers with the engine before addEventListener is replaced below
import type { Context, Handler } from '../runtime/dispatch.ts';
import { instance, jobs, nodeSettings } from '../runtime/engine.ts';
import type { Env } from '../runtime/env.ts';
import { config } from './config.ts';

/** The exports of the program's entry module. */
export type Program = Record<string, unknown>;

/** A method of a Worker, such as fetch, scheduled or queue. */
export type EventHandler = (event: unknown, env: Env, ctx: Context) => unknown;

type Middleware = (next: Handler, program: Program) => Handler;

/** Optional modules register here, so that programs without them pay nothing for each request. */
export const adapters: {
  /** Serves a program that consists of several files, or of none. */
  router?: (program: Program) => Handler;
  lambda?: (program: Program) => Handler | undefined;
  /** Wraps the handler of Deno.serve or Bun.serve. */
  process?: (handler: Handler) => Handler;
  /** Lets the startup continue later if the program may still start its server, and reports whether it does. */
  deferListening?: () => boolean;
  triggers?: Middleware;
  callee?: Middleware;
  email?: Middleware;
  objects?: Middleware;
  workflows?: Middleware;
} = {};

/** Marks WorkerEntrypoint and its subclasses. */
export const entrypointClass = Symbol('WorkerEntrypoint');

const eventTypes = ['scheduled', 'queue', 'email'];
const methods = ['GET', 'HEAD', 'POST', 'PUT', 'DELETE', 'OPTIONS', 'PATCH'];
const advice = 'write export default { fetch(request, env, ctx) { return new Response("hello") } }';

/** How many microtasks an asynchronous main function may take before it starts its server. */
const startupTicks = 100_000;

let served: Handler | undefined;
let lambda: Handler | undefined;
const serving = Promise.withResolvers<Handler>();
const listeners: Record<string, EventListener[] | undefined> = {};

/** Registers the handler of a program that starts a server instead of exporting a handler. */
export function serve(handler: Handler): void {
  served = handler;
  serving.resolve(handler);
}

export const serveAsProcess = (handler: Handler): void => serve(adapters.process?.(handler) ?? handler);

export async function findHandler(program: Program, file: string): Promise<Handler> {
  let handler = adapters.router?.(program) ?? exportedHandler(program) ?? (await serverHandler());
  if (!handler && nodeSettings?.server) throw new Error(`${file} has ended without starting its server`);
  if (!handler && program.default === undefined) throw new TypeError(`${file} exports nothing that answers requests: ${advice}`);
  if (!handler) throw new TypeError(`the default export of ${file} is not a function and has no fetch method: ${advice}`);
  const refusal = lambda ? config.lambda?.errorIfLambda : config.lambda?.errorUnlessLambda;
  if (refusal) throw new TypeError(refusal);
  for (const wrap of [adapters.triggers, adapters.callee, adapters.email, adapters.objects, adapters.workflows]) handler = wrap?.(handler, program) ?? handler;
  return handler;
}

const isDecided = (): boolean => served !== undefined || Boolean(instance.deferred);

/** Returns the handler of the server that the program starts, if it starts one. */
export async function serverHandler(): Promise<Handler | undefined> {
  jobs.repeating++; // otherwise process.nextTick would wait for this loop
  for (let i = 0; i < startupTicks && !isDecided(); i++) await Promise.resolve();
  jobs.repeating--;

  // It may still listen once it has connected to its database.
  return served ?? (instance.deferred || adapters.deferListening?.() ? serving.promise : undefined);
}

function exportedHandler(program: Program): Handler | undefined {
  const app = program.default;
  const handler = (methodOf(app, 'fetch') as Handler | undefined) ?? routeByMethod(program);
  if (isNodeApp(app)) return served ?? nodeHandler(app);
  if (typeof app === 'function' && !isEntrypoint(app) && !('fetch' in app)) return app as Handler;
  if (handler) return handler;
  if (typeof program.fetch === 'function') return program.fetch as Handler;
  if (listeners.fetch) return callFetchListeners;
  const withoutFetch = eventTypes.some((type) => eventHandler(program, type)) || Object.values(program).some(isEntrypoint) || adapters.objects;
  if (served) return served;
  lambda = adapters.lambda?.(program);
  return lambda ?? (withoutFetch ? notFound : undefined);
}

export function notFound(): Response {
  return new Response('Not Found', { status: 404 });
}

type Members = Record<string, unknown>;
type EntrypointClass = new (ctx: Context, env: Env) => Members;

export function isEntrypoint(value: unknown): value is EntrypointClass {
  return typeof value === 'function' && entrypointClass in value;
}

/** Returns a method of an exported object or WorkerEntrypoint class. */
export function methodOf(exported: unknown, name: string): EventHandler | undefined {
  if (isEntrypoint(exported)) {
    if (!(name in exported.prototype)) return undefined;
    return (event, env, ctx) => (new exported(ctx, env)[name] as (event: unknown) => unknown)(event);
  }
  const method = (exported as Members | undefined)?.[name];
  return typeof method === 'function' ? method.bind(exported) : undefined;
}

/** Returns the program's handler for one of eventTypes, in either Worker format. */
export function eventHandler(program: Program, type: string): EventHandler | undefined {
  const registered = listeners[type];
  if (!registered) return methodOf(program.default, type);
  return (event, _env, ctx) => {
    const members = type === 'email' ? { message: event } : (event as object);
    return Promise.all(registered.map((listener) => listener({ ...members, ...ctx, type } as unknown as Event)));
  };
}

/** No Wrangler key declares this handler. Frameworks such as Nitro export every kind, whether or not the app uses it. */
export function warnOfUnusedEmailHandler(program: Program, warn: (message: string) => void): void {
  if (adapters.email || !eventHandler(program, 'email') || methodOf(program.default, 'tail')) return;
  warn('the email() handler is never called: to receive mail, set wrangler.email_secret = "MAIL_TOKEN" in perigee.toml (docs/write/mail.md)');
}

/** Reports whether a value is an http.Server or an app of Express, Connect or Koa. */
export function isNodeApp(value: unknown): boolean {
  const app = value as Members | undefined;
  return typeof app?.listen === 'function' && typeof app.fetch !== 'function';
}

/** Adapts such an app or a (req, res) listener. node:http provides the adapter if it is in the bundle. */
export function nodeHandler(app: unknown): Handler | undefined {
  const adapt = Reflect.get(globalThis, Symbol.for('perigee.toFetchHandler')) as ((app: unknown) => Handler) | undefined;
  return adapt?.((app as { callback?(): unknown }).callback?.() ?? app);
}

/** Serves a module that exports functions named GET, POST and so on. */
export function routeByMethod(program: Program): Handler | undefined {
  const allowed = methods.filter((method) => typeof program[method] === 'function');
  if (!allowed.length) return undefined;
  return (request, env, ctx) => {
    const method = request.method === 'HEAD' && !program.HEAD ? 'GET' : request.method;
    if (allowed.includes(method)) return (program[method] as Handler)(request, env, ctx);
    return new Response(null, { status: 405, headers: { allow: allowed.join(', ') } });
  };
}

// Serves a program in the service worker format.
const callFetchListeners: Handler = (request, _env, ctx) => {
  let response: Response | Promise<Response> | undefined;
  const event = { ...ctx, type: 'fetch', request, respondWith: (r: Response | Promise<Response>) => void (response = r) };
  for (const listener of listeners.fetch ?? []) {
    listener(event as unknown as Event);
    if (response) return response;
  }
  throw new Error('no listener for "fetch" called event.respondWith');
};

const listen = addEventListener.bind(globalThis);

Object.assign(globalThis, {
  addEventListener(type: string, listener: EventListenerOrEventListenerObject, options?: AddEventListenerOptions) {
    if (type !== 'fetch' && !eventTypes.includes(type)) return listen(type, listener, options);
    if (type === 'email') listen(type, listener, options); // a program may also dispatch its own events of this name
    (listeners[type] ??= []).push(typeof listener === 'function' ? listener : listener.handleEvent.bind(listener));
  },
  // The bundler replaces Bun.serve with this function.
  perigeeServe(options: { fetch?: Handler; routes?: unknown }) {
    if (options.routes || !options.fetch) throw new TypeError('Bun.serve({ routes }) is not supported: route requests in fetch');
    serveAsProcess(options.fetch.bind(options));
    return { stop() {}, port: 80, hostname: 'localhost' };
  },
});
