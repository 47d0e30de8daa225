// Routes the requests of a Vercel project: redirects, headers, middleware, files and functions, and then rewrites.
import '../web/streams.ts';
import { outliveClients } from '../runtime/disconnect.ts';
import { currentContext, type Handler } from '../runtime/dispatch.ts';
import { env } from '../runtime/env.ts';
import { fetchDefaults, runtimeFetch } from '../web/fetch.ts';
import { assets } from './assets.ts';
import { createResponse } from './bytes.ts';
import { config, triggerOf } from './config.ts';
import { adapters, notFound, type Program } from './entry.ts';
import { functionHandler } from './vercel-function.ts';
import { compile, compileFile, decode, substitute, type Captures, type Pattern } from './vercel-rules.ts';

interface Routing {
  redirects?: (Pattern & { destination: string; permanent?: boolean; statusCode?: number })[];
  headers?: (Pattern & { headers: { key: string; value: string }[] })[];
  rewrites?: (Pattern & { destination: string })[];
  routes?: (Pattern & { handle?: string; dest?: string; status?: number; headers?: Record<string, string>; continue?: boolean })[];
  cleanUrls?: boolean;
  trailingSlash?: boolean;
  /** The file of the routing middleware. */
  middleware?: string;
  /** The file of an app that receives all other requests. */
  app?: string;
}

/** A request on its way through the rules. */
interface Exchange {
  request: Request;
  /** The URL after rewrites. */
  url: URL;
  /** Headers and status that rules have set for the response. */
  headers: Headers;
  status?: number;
}

/** A step returns a response to end the routing. */
type Step = (exchange: Exchange) => Response | undefined | Promise<Response | undefined>;

const routing = config.vercel as Routing;
const hasFiles = config.bindings?.some((binding) => binding.type === 'assets');
const redirect = (location: string, status = 308) => new Response(null, { status, headers: { location } });

adapters.router = (program) => {
  outliveClients(); // as on Vercel
  const filesystem = filesystemStep(program);
  const app = routing.app && functionHandler(program[routing.app] as Program, routing.app);
  const steps: Step[] = [
    canonicalStep,
    ...ruleSteps(routing.redirects, (rule, captures, { url }) => {
      const [path, fragment = ''] = substitute(rule.destination, captures).split(/(?=#)/);
      return redirect(path + (path.includes('?') ? url.search.replace('?', '&') : url.search) + fragment, rule.statusCode ?? (rule.permanent === false ? 307 : 308));
    }),
    ...ruleSteps(routing.headers, (rule, captures, { headers }) => void rule.headers.forEach(({ key, value }) => headers.set(key, substitute(value, captures)))),
    ...(routing.middleware ? [middlewareStep(program[routing.middleware] as Program)] : []),
    ...legacySteps(filesystem),
    filesystem,
    ...ruleSteps(routing.rewrites, (rule, captures, exchange) => {
      const url = rewrite(exchange.url, substitute(rule.destination, captures));
      // If the destination uses no named parameter, they are passed in the query.
      if (!/:[A-Za-z_]/.test(rule.destination.split('?')[0])) addParameters(url, captures);
      return filesystem({ ...exchange, url });
    }),
    (exchange) => (app ? callFunction(app, exchange) : notFoundPage(exchange)),
  ];
  return async (incoming) => {
    const request = cronRequest(incoming) ?? incoming;
    const exchange: Exchange = { request, url: new URL(request.url), headers: new Headers() };
    for (const step of steps) {
      const response = await step(exchange);
      if (response) return finish(response, exchange);
    }
    return finish(notFound(), exchange);
  };
};

/** Vercel runs a cron job as a GET request that carries CRON_SECRET. */
function cronRequest(request: Request): Request | undefined {
  const path = triggerOf(request)?.input;
  if (!path) return undefined;
  const headers = new Headers(request.headers);
  headers.set('user-agent', 'vercel-cron/1.0');
  if (env.CRON_SECRET) headers.set('authorization', `Bearer ${env.CRON_SECRET}`);
  return new Request(new URL(path, request.url), { headers });
}

function ruleSteps<Rule extends Pattern>(rules: Rule[] | undefined, apply: (rule: Rule, captures: Captures, exchange: Exchange) => ReturnType<Step>): Step[] {
  return (rules ?? []).map((rule) => {
    const match = compile(rule);
    return (exchange) => {
      const captures = match(exchange.request, exchange.url);
      return captures && apply(rule, captures, exchange);
    };
  });
}

/** Applies cleanUrls and trailingSlash. Needless escapes are removed too, so that they cannot hide a path from a rule. */
function canonicalStep({ url }: Exchange): Response | undefined {
  url.pathname = url.pathname.replace(/%[2-7][0-9a-f]/gi, (escaped) => (/[\w.~-]/.test(decode(escaped)) ? decode(escaped) : escaped));
  let path = url.pathname.replace(/\/+/g, '/');
  if (routing.cleanUrls) path = path.replace(/\/index(\.html)?$|\.html$/, '');
  if (routing.trailingSlash === false) path = path.replace(/\/$/, '');
  if (!path || (routing.trailingSlash && /\/[^/.]+$/.test(path) && !path.startsWith('/.well-known'))) path += '/';
  return path === url.pathname ? undefined : redirect(path + url.search);
}

function legacySteps(filesystem: Step): Step[] {
  return (routing.routes ?? []).flatMap((route) => {
    if (route.handle === 'filesystem') return [filesystem];
    const unknown = Object.keys(route).find((key) => !['src', 'dest', 'methods', 'has', 'missing', 'status', 'headers', 'continue'].includes(key));
    if (unknown) throw new TypeError(`vercel.json: "${unknown}" is not supported in the route ${JSON.stringify(route)}`);
    return ruleSteps([route], async (_, captures, exchange) => {
      for (const [name, value] of Object.entries(route.headers ?? {})) exchange.headers.set(name, substitute(value, captures));
      exchange.status = route.status ?? exchange.status;
      if (route.dest) exchange.url = rewrite(exchange.url, substitute(route.dest, captures));
      if (route.continue) return undefined;
      return route.status && !route.dest ? new Response(null) : ((await filesystem(exchange)) ?? notFound());
    });
  });
}

/** Runs the routing middleware. next() and rewrite() of @vercel/functions answer with x-middleware headers. */
function middlewareStep(module: Program): Step {
  const middleware = (module.default ?? module.middleware) as (request: Request, ctx: object) => ReturnType<Step>;
  if (typeof middleware !== 'function') throw new TypeError(`${routing.middleware} must export a function as its default`);
  const { matcher = '/(.*)' } = (module.config ?? {}) as { matcher?: string | (string | Pattern)[] };
  const matchers = [matcher].flat().map((m) => compile(typeof m === 'string' ? { source: m } : m, true));
  return async (exchange) => {
    if (!matchers.some((match) => match(exchange.request, exchange.url))) return undefined;
    const response = await middleware(new Request(exchange.url, exchange.request.clone()), currentContext());
    const destination = response?.headers.get('x-middleware-rewrite');
    if (!response || (!destination && !response.headers.has('x-middleware-next'))) return response;
    if (destination) exchange.url = rewrite(exchange.url, destination);
    const overridden = response.headers.get('x-middleware-override-headers')?.match(/[^\s,]+/g);
    if (overridden) {
      const headers = overridden.map((name): [string, string] => [name, response.headers.get(`x-middleware-request-${name}`) ?? '']);
      exchange.request = new Request(exchange.request, { headers });
    }
    for (const [name, value] of response.headers) if (!name.startsWith('x-middleware-')) exchange.headers.append(name, value);
    return undefined;
  };
}

/** Serves the URL from an external origin, a function or a static file. */
function filesystemStep(program: Program): Step {
  const rank = (file: string) => file.replace(/[^/]+/g, (segment) => (segment.includes('[...') ? '2' : segment[0] === '[' ? '1' : '0'));
  const functions = Object.keys(program)
    .filter((file) => file !== routing.middleware && file !== routing.app)
    .sort((a, b) => (rank(a) < rank(b) ? -1 : 1))
    .map((file) => ({ match: compileFile(file), handler: functionHandler(program[file] as Program, file) }));
  return (exchange) => {
    const { request, url } = exchange;
    if (url.origin !== new URL(request.url).origin) return runtimeFetch(new Request(url, request));
    for (const { match, handler } of functions) {
      const captures = match(url.pathname);
      if (!captures) continue;
      addParameters(url, captures);
      return callFunction(handler, exchange);
    }
    const stem = url.pathname.replace(/\/$/, '');
    return staticFile(request, [stem, `${stem}/index.html`, ...(routing.cleanUrls ? [`${stem}.html`] : [])]);
  };
}

/** A function sees the path that the client asked for, with the parameters of rewrites and of its file name in the query. */
function callFunction(handler: Handler, { request, url }: Exchange): Response | Promise<Response> {
  const seen = Object.assign(new URL(request.url), { search: url.search }).href;
  return handler(seen === request.url ? request : new Request(seen, request), env, currentContext());
}

async function staticFile({ method, headers }: RequestInit, paths: string[]): Promise<Response | undefined> {
  for (const path of hasFiles ? paths : []) {
    if (/%2f/i.test(path)) continue; // rules do not see an escaped slash as a separator
    const response = await assets.fetch(`http://assets${path}`, { method, headers });
    if (response.status !== 404) return response;
    await response.arrayBuffer();
  }
  return undefined;
}

function notFoundPage(exchange: Exchange): Promise<Response | undefined> {
  exchange.status = 404;
  return staticFile({}, ['/404.html']);
}

function rewrite(from: URL, destination: string): URL {
  const url = new URL(destination, from.origin);
  const replaced = new Set(url.searchParams.keys());
  if (!replaced.size) url.search = from.search;
  else for (const [name, value] of from.searchParams) if (!replaced.has(name)) url.searchParams.append(name, value);
  return url;
}

function addParameters(url: URL, captures: Captures): void {
  for (const [name, value] of Object.entries(captures)) if (value !== undefined && !/^\d/.test(name)) url.searchParams.set(name, decode(value));
}

function finish(response: Response, { headers, status }: Exchange): Response {
  if (!status && headers.keys().next().done) return response;
  const result = status ? createResponse(response.body, { status, headers: response.headers }) : new Response(response.body, response);
  for (const [name, value] of headers) result.headers[name === 'set-cookie' ? 'append' : 'set'](name, value);
  return result;
}

fetchDefaults.userAgent = 'node';
