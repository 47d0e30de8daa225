// Serves a fetch Request with a Node.js request listener.
import '../../web/streams.ts';
import { headerObject, type Context, type Handler } from '../../runtime/dispatch.ts';
import { preparations } from '../../runtime/rehearsal.ts';
import { Headers } from '../../web/headers.ts';
import { incomingRequest } from '../../web/request.ts';
import { addHeader, IncomingMessage, receive } from './incoming.ts';
import { Reply } from './reply.ts';
import { ServerResponse } from './response.ts';
import type { Server } from './server.ts';
import { Socket } from './socket.ts';

export type RequestListener = (req: IncomingMessage, res: ServerResponse) => unknown;

/** upgrade.ts registers here. takeOver returns the socket and the head for the "upgrade" event if the request is a handshake. */
export const upgrades: { takeOver?(ctx: Context, plain: Socket): [socket: object, head: Uint8Array] | undefined } = {};

export function toFetchHandler(target: RequestListener | Server): Handler {
  return (request, _env, ctx) => serveRequest(target, request, ctx);
}

// platform/entry.ts looks the function up here, so that programs without node:http do not contain it.
Reflect.set(globalThis, Symbol.for('perigee.toFetchHandler'), toFetchHandler);

/** The engine derives a shape for each property that it first adds to such an object. These keep the shapes in the snapshot. */
const samples: object[] = [];

preparations.push(() => {
  const req = new IncomingMessage(Socket.create(false));
  receive(req, incomingRequest('', 'GET', () => new Headers(), null) as unknown as Request, {});
  samples.push(new ServerResponse(req));
});

export function serveRequest(target: RequestListener | Server, request: Request, ctx: Context): Response | Promise<Response> {
  const server = typeof target === 'function' ? undefined : target;
  const { url } = request;
  const socket = Socket.create(url.startsWith('https:'));
  const req = new (server?.options.IncomingMessage ?? IncomingMessage)(socket);
  readRequest(req, request, url, ctx);
  const addresses = req.headers['x-forwarded-for'] as string | undefined;
  socket.remoteAddress = addresses?.slice(addresses.lastIndexOf(',') + 1).trim(); // The gateway puts its client last.
  const upgrade = upgrades.takeOver && server?.listenerCount('upgrade') ? upgrades.takeOver(ctx, socket) : undefined;
  if (upgrade) {
    Object.assign(req, { upgrade: true, socket: upgrade[0], connection: upgrade[0] });
    server?.emit('upgrade', req, ...upgrade);
    return new Promise(() => {}); // The listener responds on the socket.
  }
  const res = new (server?.options.ServerResponse ?? ServerResponse)(req);
  res.assignSocket(socket);
  const reply = Reply.begin(req, res, socket, server, ctx);
  if (server?.timeout) socket.setTimeout(server.timeout);

  // Calling the listeners directly lets a rejected async listener fail the request instead of leaving it unanswered.
  const only: unknown = server ? (server as unknown as { _events: { request?: unknown } })._events.request : target;
  const listeners = typeof only === 'function' ? [only as RequestListener] : server!.rawListeners('request');
  try {
    for (let i = 0; i < listeners.length; i++) {
      const result = listeners[i].call(server, req, res);
      if (result instanceof Promise) result.catch((error) => (res.finished ? reportError(error) : res.destroy(error)));
    }
  } finally {
    reply.watchClient(ctx);
  }
  return reply.result();
}

function readRequest(req: IncomingMessage, request: Request, url: string, ctx: Context): void {
  const hostStart = url.indexOf('//') + 2;
  const pathStart = url.indexOf('/', hostStart);
  const hostEnd = pathStart < 0 ? url.length : pathStart;
  req.method = request.method;
  req.url = url.slice(hostEnd);
  receive(req, request, headerObject(request, ctx));
  if (!req.headers.host) addHeader(req, 'host', url.slice(hostStart, hostEnd));
  // Body parsers skip a request that has neither of these headers, which HTTP/2 does not require.
  if (!req.complete && !req.headers['content-length'] && !req.headers['transfer-encoding']) addHeader(req, 'transfer-encoding', 'chunked');
}
