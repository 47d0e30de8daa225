// The Cache API, with the rules of Cloudflare Workers. Each node stores responses in memory (runtime/host/guestcache).
import { concatBytes } from '../host.ts';
import { extractContent } from '../web/content.ts';
import { isSource, toSource, type Bytes, type Source } from '../web/source.ts';
import { currentCaller } from '../web/stack-trace.ts';
import { splitHead, utf8 } from './bytes.ts';
import { callService } from './node-service.ts';

/** Precedes the body in a stored entry. */
interface Head {
  status: number;
  headers: [string, string][];
  /** The request headers that the response's Vary names. */
  varied: [string, string | null][];
  stored: number;
}

const maxLifetime = 365 * 24 * 60 * 60;
/** The node stores no larger entry (maxEntryBytes in runtime/host/guestcache). */
const maxEntryBytes = 8 << 20;

class NamedCache {
  readonly #name: string | null;

  constructor(name: string | null) {
    this.#name = name;
  }

  async match(input: RequestInfo | URL, options?: CacheQueryOptions): Promise<Response | undefined> {
    const request = toRequest(input);
    const entry = await this.#lookup('GET', request, options);
    if (!entry) return undefined;
    const [head, body] = splitHead<Head>(new Uint8Array(entry));
    if (head.varied.some(([name, value]) => request.headers.get(name) !== value)) return undefined;
    const headers = new Headers(head.headers);
    headers.set('age', String(Number(headers.get('age')) + Math.floor((Date.now() - head.stored) / 1000)));
    headers.set('cf-cache-status', 'HIT');
    if (head.status === 200) return conditionalResponse(request.headers, headers, body);
    return new Response(body.length ? body : null, { status: head.status, headers });
  }

  async put(input: RequestInfo | URL, response: Response): Promise<void> {
    const request = toRequest(input);
    const headers = new Headers(response.headers);
    const vary: string[] = headers.get('vary')?.match(/[^\s,]+/g) ?? [];
    if (request.method !== 'GET') throw new TypeError('Cannot cache response to non-GET request.');
    if (response.status === 206) throw new TypeError('Cannot cache response to a range request (206 Partial Content).');
    if (vary.includes('*')) throw new TypeError("Cannot cache response with 'Vary: *' header.");
    const payload = extractContent(response.body ?? '', new Map()).take();
    if (privateCookie.test(headers.get('cache-control') ?? '')) headers.delete('set-cookie');
    const ttl = Math.min(lifetime(headers), maxLifetime);
    if (!(ttl > 0) || response.status === 304) {
      if (isSource(payload)) payload.cancel();
      return;
    }
    const chunks = await readStorable(toSource(payload));
    if (!chunks) return void (await this.delete(request)); // An earlier response is out of date.
    const head: Head = { status: response.status, headers: [...headers], varied: vary.map((name) => [name, request.headers.get(name)]), stored: Date.now() };
    const body = concatBytes([utf8(JSON.stringify(head) + '\n')].concat(chunks)) as Bytes;
    // A cache may decline to store a response, so the status does not matter.
    await callService({ caller: currentCaller(), method: 'PUT', url: `${this.#address(request)}&ttl=${ttl}`, body });
  }

  async delete(input: RequestInfo | URL, options?: CacheQueryOptions): Promise<boolean> {
    return (await this.#lookup('DELETE', toRequest(input), options)) !== undefined;
  }

  async #lookup(method: string, request: Request, options?: CacheQueryOptions): Promise<ArrayBuffer | undefined> {
    if (options?.ignoreSearch || options?.ignoreVary) throw new Error('The cache options ignoreSearch and ignoreVary are not implemented.');
    if (request.method !== 'GET' && !options?.ignoreMethod) return undefined;
    const { response } = await callService({ caller: currentCaller(), method, url: this.#address(request), streams: true });
    return response?.arrayBuffer();
  }

  #address(request: Request): string {
    return `http://local.cache.internal/?key=${encodeURIComponent(JSON.stringify([this.#name, request.url.split('#')[0]]))}`;
  }
}

/** Returns the chunks of a body, or cancels one that is too large to store. It may be the clone of a download of any size. */
async function readStorable(source: Source): Promise<Bytes[] | undefined> {
  const chunks: Bytes[] = [];
  const declared = source.length ?? 0;
  for (let size = 0; Math.max(size, declared) <= maxEntryBytes; ) {
    const chunk = await source.read();
    if (!chunk) return chunks;
    chunks.push(chunk);
    size += chunk.length;
  }
  source.cancel();
  return undefined;
}

const toRequest = (input: RequestInfo | URL) => (input instanceof Request ? input : new Request(new URL(input)));
const privateCookie = /private="?set-cookie"?/i;

/** Returns the seconds for which a shared cache may use a response. Without an explicit lifetime the result is NaN. */
function lifetime(headers: Headers): number {
  const control = (headers.get('cache-control') ?? '').replace(privateCookie, '');
  if (headers.has('set-cookie') || /\b(no-store|no-cache|private)\b/i.test(control)) return 0;
  const maxAge = /\bs-maxage="?(\d+)/i.exec(control) ?? /\bmax-age="?(\d+)/i.exec(control);
  if (maxAge) return Number(maxAge[1]) - Number(headers.get('age'));
  return Math.floor((Date.parse(headers.get('expires') ?? '') - Date.now()) / 1000);
}

/** Applies If-None-Match, If-Modified-Since and a single byte range to a stored response with status 200. */
function conditionalResponse(request: Headers, headers: Headers, body: Uint8Array<ArrayBuffer>): Response {
  const strong = (tag: string) => tag.trim().replace(/^W\//, '');
  const tags = request.get('if-none-match')?.split(',').map(strong);
  const unchanged = tags
    ? tags.includes('*') || tags.includes(strong(headers.get('etag') ?? '*'))
    : Date.parse(headers.get('last-modified') ?? '') <= Date.parse(request.get('if-modified-since') ?? '');
  if (unchanged) return new Response(null, { status: 304, headers });

  const [, from, to] = /^bytes=(\d*)-(\d*)$/.exec(request.get('range') ?? '') ?? [];
  if ((!from && !to) || request.has('if-range') || headers.has('content-encoding')) return new Response(body, { headers });
  const start = from ? Number(from) : Math.max(0, body.length - Number(to));
  const end = from && to ? Math.min(Number(to) + 1, body.length) : body.length;
  if (start >= end) return new Response(null, { status: 416, headers: { 'content-range': `bytes */${body.length}` } });
  headers.set('content-range', `bytes ${start}-${end - 1}/${body.length}`);
  headers.set('content-length', String(end - start));
  return new Response(body.subarray(start, end), { status: 206, headers });
}

Object.defineProperty(NamedCache, 'name', { value: 'Cache' });
Object.assign(globalThis, { Cache: NamedCache, caches: { default: new NamedCache(null), open: async (name: string) => new NamedCache(String(name)) } });
