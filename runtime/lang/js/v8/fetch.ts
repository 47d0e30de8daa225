// Stands for web/fetch.ts, runtime/transport.ts and runtime/exchange.ts. Every request goes to the node with the token of its Run.
import { replyOf } from '../runtime/reply.ts';
import type { Incoming, Transport } from '../runtime/transport.ts';
import { ignore, streamSource, type Payload, type Source } from '../web/source.ts';
import { callSignal } from './client-signal.ts';
import { node } from './env.ts';
import { Request, Response, toBody } from './messages.ts';
import { callHeader, currentRun } from './run.ts';

const workerdFetch = globalThis.fetch;
const cacheURL = 'http://local.cache.internal/';
const bucketOrQueue = /^\w+:\/\/[^/]*\.(state|queue)\.internal\//;

export const fetchDefaults = { userAgent: '' };
export const chunkSize = 64 << 10;

/** Another request may store an entry while the node's word is on its way, and say so in a global variable. */
let hasSeenCacheEntry = false;

export async function runtimeFetch(input: RequestInfo | URL, init?: RequestInit): Promise<Response> {
  const request = new Request(input, init);
  const { url, headers } = request;
  if (!url.startsWith('http')) return workerdFetch(request);

  // workerd follows redirects by itself. The first host lets the node refuse one that leads to an internal host.
  const host = url.split('/', 3)[2];
  headers.set(callHeader, `${currentRun()?.token ?? '-'} ${host}`);
  if (!headers.has('user-agent')) headers.set('user-agent', fetchDefaults.userAgent);

  // workerd does not send this header, with which a program asks for a new connection.
  const connection = headers.get('connection');
  if (connection && !host.endsWith('.internal')) headers.set('perigee-connection', connection);

  // Sites behind Cloudflare reject the header that serve.ts has added.
  const address = headers.get('cf-connecting-ip');
  if (address && address === headers.get('x-forwarded-for') && !host.endsWith('.internal')) headers.delete('cf-connecting-ip');

  // A header that is forwarded from a browser also offers codings that workerd cannot decode.
  const isRaw = (init as { encodeResponseBody?: string } | undefined)?.encodeResponseBody === 'manual';
  if (!isRaw && /gzip.*zstd/.test(headers.get('accept-encoding') ?? '')) headers.set('accept-encoding', 'gzip');

  // workerd copies the request, and forgets this option.
  const raw = isRaw ? ({ encodeResponseBody: 'manual' } as RequestInit) : undefined;
  return await receive(request.method, url, node.fetch(callSignal(request) ? request : new Request(request, { signal: null }), raw));
}

globalThis.fetch = runtimeFetch;

/** See web/fetch.ts. */
export function fetchAt(url: string, request: Request, name: string, value: string): Promise<Response> {
  const moved = new Request(url, request);
  moved.headers.set(name, value);
  return runtimeFetch(moved, request.redirect === 'follow' ? { redirect: 'manual' } : {});
}

/** Is a cheaper runtimeFetch for the services of the node. */
export async function callNode(url: string, method: string, body?: BodyInit | null, headers: Record<string, string> = {}): Promise<Response> {
  headers[callHeader] = currentRun()?.token ?? '-';
  return await receive(method, url, node.fetch(url, { method, body, headers, redirect: 'manual' }));
}

/** Waits for the response to a request that has just been sent. It throws if the node has got none. */
async function receive(method: string, url: string, sent: Promise<Response>): Promise<Response> {
  if (method !== 'GET' && bucketOrQueue.test(url)) currentRun()?.trackWrite(sent);

  const response = await sent;
  if (response.status === 502 && response.headers.has(callHeader)) throw new TypeError(`fetch failed: ${(await response.text()).trim()}`);
  if (url.startsWith(cacheURL) && response.ok) hasSeenCacheEntry = true;
  return response;
}

function incoming({ status, statusText, headers, body }: Response): Incoming {
  return { status, statusText, headers, body: body && streamSource(body) };
}

export const transport: Pick<Transport, 'callService'> = {
  async callService(request) {
    const { method, url, headers, body } = request;
    const isLookup = method === 'GET' && url.startsWith(cacheURL);
    if (isLookup && !hasSeenCacheEntry && currentRun()?.isCacheEmpty) return { status: 404, headers: {}, text: '' };

    return await replyOf(await callNode(url, method, body, headers && Object.fromEntries(headers)), request);
  },
};

/** The part of an Exchange that an RPC session with another function uses. */
interface SessionExchange extends Source {
  send(request: { url: string; method: string; headers: Headers; payload: Payload }): Promise<Incoming>;
  keepAsSession(): void;
  /** The node frames no messages for V8. */
  openSession(): undefined;
}

export const sessionHead = (): string => '';

export function newExchange(): SessionExchange {
  let response: Incoming | undefined;
  return {
    async send({ url, method, headers, payload }) {
      response = incoming(await runtimeFetch(url, { method, headers, body: toBody(payload), redirect: 'manual' }));
      return response;
    },
    read: async () => response?.body?.read() ?? null,
    cancel: () => response?.body?.cancel(),
    keepAsSession: ignore,
    openSession: () => undefined,
  };
}
