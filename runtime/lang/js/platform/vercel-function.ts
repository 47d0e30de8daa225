// Adapts one Vercel function: a web handler, an app, or a (req, res) listener with Vercel's helpers.
import { Buffer } from 'node:buffer';
import { parse as parseQuery } from 'node:querystring';
import { serveRequest, type RequestListener } from '../node/http/bridge.ts';
import type { ServerResponse } from '../node/http/response.ts';
import type { Context, Handler } from '../runtime/dispatch.ts';
import { isNodeApp, methodOf, nodeHandler, routeByMethod, serverHandler, type Program } from './entry.ts';
import { parseCookies } from './vercel-rules.ts';

export function functionHandler(module: Program, file: string): Handler {
  const app = module.default;
  const handler = routeByMethod(module) ?? (methodOf(app, 'fetch') as Handler | undefined) ?? (isNodeApp(app) ? nodeHandler(app) : undefined);
  if (handler) return handler;
  if (typeof app === 'function') {
    const runtime = (module.config as Program | undefined)?.runtime ?? module.runtime;
    if (!String(runtime).endsWith('edge')) return withHelpers(app as RequestListener);
    return (request, _env, ctx) => (app as (request: Request, ctx: Context) => Response)(request, ctx);
  }
  // As on Vercel, a helper file under api/ only fails when it is requested.
  return async (request, env, ctx) => {
    const server = await serverHandler();
    if (!server) throw new TypeError(`${file} exports no handler and starts no server`);
    return server(request, env, ctx);
  };
}

class InvalidBody extends Error {
  statusCode = 400;
}

function withHelpers(listener: RequestListener): Handler {
  return async (request, _env, ctx) => {
    // req.body is synchronous, so the body is read first. The listener can still read req as a stream.
    const type = request.headers.get('content-type')?.split(';')[0].trim().toLowerCase();
    const body = Buffer.from(type ? await request.clone().arrayBuffer() : new ArrayBuffer(0));
    return serveRequest(async (req, res) => {
      Object.assign(req, { query: { ...parseQuery(new URL(request.url).search.slice(1)) }, cookies: parseCookies(request.headers.get('cookie')) });
      let parsed: unknown;
      Object.defineProperty(req, 'body', { get: () => (parsed ??= parseBody(type, body)), set(value) { parsed = value; }, configurable: true, enumerable: true });
      try {
        await listener(req, Object.assign(res, responseHelpers(res)));
      } catch (e) {
        if (res.headersSent || !(e instanceof InvalidBody)) throw e;
        res.writeHead(e.statusCode).end(e.message);
      }
    }, request, ctx);
  };
}

function parseBody(type: string | undefined, body: Buffer): unknown {
  if (type === 'application/x-www-form-urlencoded') return { ...parseQuery(body.toString()) };
  if (type === 'text/plain') return body.toString();
  if (type === 'application/octet-stream') return body;
  if (type !== 'application/json') return undefined;
  try {
    return body.length ? JSON.parse(body.toString()) : {};
  } catch {
    throw new InvalidBody('Invalid JSON');
  }
}

function responseHelpers(res: ServerResponse): object {
  const end = (type: string, body: string | Uint8Array | undefined) => {
    type = String(res.getHeader('content-type') ?? type);
    return res.setHeader('content-type', typeof body === 'string' && !type.includes('charset') ? `${type}; charset=utf-8` : type).end(body);
  };
  const json = (value: unknown) => end('application/json', JSON.stringify(value));
  return {
    json,
    status: (statusCode: number) => Object.assign(res, { statusCode }),
    redirect: (status: number | string, location = '') => (typeof status === 'string' ? res.writeHead(307, { location: status }) : res.writeHead(status, { location })).end(),
    send(body: unknown) {
      if (body === undefined || body === null) return res.end();
      if (typeof body === 'string') return end('text/html', body);
      return body instanceof Uint8Array ? end('application/octet-stream', body) : json(body);
    },
  };
}
