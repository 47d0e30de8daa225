// Serves a fetch Request with a Node.js request listener.
import '../../web/streams.ts';
import { whenReady } from '../../host.ts';
import { instance, nodeSettings } from '../../runtime/engine.ts';
import { keepAliveUntilIdle } from '../../runtime/idle.ts';
import { hasReferencedTimer, lastTimerId } from '../../web/timers.ts';
import type { Context, Handler } from '../../runtime/dispatch.ts';
import { addHeader, connectionReset, IncomingMessage, receive } from './incoming.ts';
import { close, drain, headerPairs, transmit } from './outgoing.ts';
import { ServerResponse } from './response.ts';
import type { Server } from './server.ts';
import { Socket } from './socket.ts';

export type RequestListener = (req: IncomingMessage, res: ServerResponse) => unknown;

const { Response } = globalThis; // @hono/node-server replaces the global with a class of its own.

/** upgrade.ts registers here. takeOver returns the socket and the head for the "upgrade" event if the request is a handshake. */
export const upgrades: { takeOver?(ctx: Context, plain: Socket): [socket: object, head: Uint8Array] | undefined } = {};

export function toFetchHandler(target: RequestListener | Server): Handler {
  return (request, _env, ctx) => serveRequest(target, request, ctx);
}

// platform/entry.ts looks the function up here, so that programs without node:http do not contain it.
Reflect.set(globalThis, Symbol.for('perigee.toFetchHandler'), toFetchHandler);

export function serveRequest(target: RequestListener | Server, request: Request, ctx: Context): Promise<Response> {
  const server = typeof target === 'function' ? undefined : target;
  // The gateway puts the address of its client last.
  const socket = new Socket(request.url.startsWith('https:'), request.headers.get('x-forwarded-for')?.split(',').pop()?.trim());
  const req = new (server?.options.IncomingMessage ?? IncomingMessage)(socket);
  readRequest(req, request);
  const upgrade = server?.listenerCount('upgrade') ? upgrades.takeOver?.(ctx, socket) : undefined;
  if (upgrade) {
    Object.assign(req, { upgrade: true, socket: upgrade[0], connection: upgrade[0] });
    server?.emit('upgrade', req, ...upgrade);
    return new Promise(() => {}); // The listener responds on the socket.
  }
  const res = new (server?.options.ServerResponse ?? ServerResponse)(req);
  res.assignSocket(socket);

  const client = watchClient(res, socket, ctx);
  const response = writeResponse(res, socket, client);
  // Loggers do their work in the last events. A handler whose client has left goes on until it ends the response.
  const earlierTimer = lastTimerId();
  const working = (): boolean => client.gone && !res.finished && hasReferencedTimer(earlierTimer);
  ctx.waitUntil(new Promise((closed) => res.once('close', closed)).then(() => keepAliveUntilIdle(working)));
  res.once('finish', () => process.nextTick(close, res));
  socket.once('close', () => {
    req.destroy(connectionReset('aborted'));
    close(res);
  });
  socket.on('timeout', () => {
    if (![req, res, server].map((emitter) => emitter?.emit('timeout', socket)).includes(true)) socket.destroy();
  });
  if (server?.timeout) socket.setTimeout(server.timeout);

  // Calling the listeners directly lets a rejected async listener fail the request instead of leaving it unanswered.
  for (const listener of server?.rawListeners('request') ?? [target as RequestListener]) {
    const result = listener.call(server, req, res);
    if (result instanceof Promise) result.catch((error) => (res.finished ? reportError(error) : res.destroy(error)));
  }
  return response;
}

/** Closes the socket when the client disconnects. */
function watchClient(res: ServerResponse, socket: Socket, ctx: Context): { gone: boolean } {
  const client = { gone: false };
  if (!nodeSettings?.watch || !instance.event) return client;
  const disconnect = (): void => {
    client.gone = true;
    socket.destroy();
  };
  res.once('close', instance.resident?.onDisconnect(ctx, disconnect) ?? whenReady(disconnect, 'http.watch'));
  return client;
}

function readRequest(req: IncomingMessage, request: Request): void {
  const { 1: host, 2: target } = /^\w+:\/\/([^/]*)(.*)/.exec(request.url)!;
  req.method = request.method;
  req.url = target;
  receive(req, request);
  if (!req.headers.host) addHeader(req, 'host', host);
  // Body parsers skip a request that has neither of these headers, which HTTP/2 does not require.
  if (request.body && !req.headers['content-length'] && !req.headers['transfer-encoding']) addHeader(req, 'transfer-encoding', 'chunked');
}

/** Resolves when res is first written to. A body that is written in one piece does not need a stream. */
function writeResponse(res: ServerResponse, socket: Socket, client: { gone: boolean }): Promise<Response> {
  const { promise, resolve, reject } = Promise.withResolvers<Response>();
  let controller: ReadableStreamDefaultController<Uint8Array> | undefined;
  let ended = false; // whether the stream is closed or canceled

  const cancel = (): void => {
    ended = client.gone = true;
    res.destroy();
  };
  const openStream = () =>
    new ReadableStream<Uint8Array>(
      { start: (c) => void (controller = c), pull: () => drain(res), cancel },
      { highWaterMark: res.writableHighWaterMark, size: (chunk) => chunk.length },
    );

  res[transmit] = (chunk, last) => {
    if (client.gone) return false;
    socket.touch();
    if (!res._headerSent) {
      res._headerSent = true;
      const init = { status: res.statusCode, headers: headerPairs(res), encodeBody: 'manual' }; // The app compresses its own body.
      resolve(new Response(!res._hasBody ? null : last ? (chunk as BodyInit) : openStream(), init));
    }
    if (!controller) return true;
    if (chunk.length) controller.enqueue(chunk);
    if ((ended = last)) controller.close();
    return (controller.desiredSize ?? 0) > 0;
  };

  socket.once('close', () => {
    if (client.gone) {
      resolve(new Response(null)); // The host discards it.
      if (!ended) controller?.close();
      return;
    }
    if (res.finished) return;
    const error = res.errored ?? connectionReset('the response was destroyed before it ended');
    reject(error);
    controller?.error(error);
  });
  return promise;
}
