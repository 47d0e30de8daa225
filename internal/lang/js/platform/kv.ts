// Workers KV on a bucket. Values are stored as they are, so other languages and `perigee state` can read them.
// getEntry(), add(), atomic(), bookmark() and useBookmark() are extensions that Workers KV does not have.
import { instance } from '../runtime/engine.ts';
import { transport, type Incoming } from '../runtime/transport.ts';
import { refusal, runtimeFetch } from '../web/fetch.ts';
import { decoder, readAll } from '../web/source.ts';
import { currentCaller, namingCaller, withCaller } from '../web/stack-trace.ts';
import { AtomicBatch, bucketNames } from './atomic.ts';
import { bind } from './config.ts';
import { decodeAttributes, encodePutOptions, encodeValue, formatTTL, validateAmount, validateKey } from './kv-format.ts';

// The limits of Workers KV.
const maxListed = 1000;
const maxBulk = 100;

const textDecoder = new TextDecoder('utf-8', { ignoreBOM: true });

interface BucketList {
  keys: { key: string; type?: string }[];
  next?: string;
}

class KvNamespace {
  readonly #origin: string;

  constructor(bucket: string) {
    this.#origin = `http://${bucket}.state.internal/`;
    bucketNames.set(this, bucket);
  }

  async get(key: string | string[], type?: Perigee.KVType): Promise<unknown> {
    if (Array.isArray(key)) return bulk(key, (one) => this.get(one, type));
    const format = (typeof type === 'string' ? type : type?.type) ?? 'text';
    if (!transport.getValue || !instance.event || (format !== 'text' && format !== 'json')) return (await this.#read(key, type))?.value ?? null;
    // A text without its attributes needs no Request and no Response, which are most of the cost.
    const caller = currentCaller();
    try {
      let value = await transport.getValue(this.#origin + pathOf('GET', key));
      const decoding = format === 'text' ? textDecoder : decoder;
      if (value !== null && typeof value !== 'string') value = await readValue(value, decoding);
      else if (value?.[0] === '\ufeff' && format !== 'text') value = value.slice(1);
      return value !== null && format === 'json' ? JSON.parse(value) : value;
    } catch (error) {
      throw withCaller(error, caller);
    }
  }

  async getWithMetadata(key: string | string[], type?: Perigee.KVType): Promise<unknown> {
    const read = async (one: string) => {
      const entry = await this.#read(one, type);
      return entry && { value: entry.value, metadata: entry.metadata };
    };
    if (Array.isArray(key)) return bulk(key, read);
    return { value: null, metadata: null, ...(await read(key)), cacheStatus: null };
  }

  async getEntry(key: string, type?: Perigee.KVType): Promise<Perigee.KVVersionedEntry> {
    return (await this.#read(key, type)) ?? { value: null, metadata: null, etag: null };
  }

  async put(key: string, value: unknown, options?: Perigee.KVPutOptions): Promise<void> {
    const path = pathOf('PUT', key);
    if (value instanceof ReadableStream) return namingCaller(new Response(value).arrayBuffer().then((bytes) => this.put(key, bytes, options)));
    const [body, type] = encodeValue(value);
    const { query, attributes } = encodePutOptions(options ?? {});
    await this.#send(path + query, { method: 'PUT', body, headers: { 'content-type': type + attributes } });
  }

  async add(key: string, amount = 1, options?: Perigee.KVAddOptions): Promise<number> {
    const ttl = formatTTL(options?.expirationTtl);
    const response = await this.#send(`${pathOf('POST', key)}?add=${validateAmount(amount)}${ttl ? `&ttl=${ttl}` : ''}`, { method: 'POST' });
    return Number(await response!.text());
  }

  atomic(): Perigee.AtomicBatch {
    return new AtomicBatch(this.#origin);
  }

  async bookmark(): Promise<string> {
    return (await this.#send('?bookmark', { method: 'GET' }))!.text();
  }

  async useBookmark(bookmark: string | null | undefined): Promise<void> {
    if (bookmark) await this.#send('?bookmark', { method: 'PUT', body: String(bookmark) });
  }

  async delete(key: string): Promise<void> {
    await this.#send(pathOf('DELETE', key), { method: 'DELETE' });
  }

  async list(options?: Perigee.KVListOptions): Promise<Perigee.KVList> {
    const limit = Math.trunc(options?.limit ?? 0);
    if (limit > maxListed) throw new Error(`KV GET failed: 400 Invalid key_count_limit of ${limit}. Please specify an integer less than ${maxListed}.`);
    const query = new URLSearchParams({ order: 'key', prefix: options?.prefix ?? '', limit: String(limit > 0 ? limit : maxListed), from: options?.cursor ?? '' });
    const page: BucketList = await (await this.#send(`?${query}`, { method: 'GET' }))!.json();
    const keys = page.keys.map(({ key, type }) => ({ name: key, ...decodeAttributes(type ?? '') }));
    return { keys, list_complete: !page.next, ...(page.next && { cursor: page.next }), cacheStatus: null };
  }

  // cacheTtl permits stale reads. It is at least 30 seconds, which both current and local reads satisfy.
  async #read(key: string, options?: Perigee.KVType): Promise<Perigee.KVVersionedEntry | null> {
    const type = (typeof options === 'string' ? options : options?.type) ?? 'text';
    if (!['text', 'json', 'arrayBuffer', 'stream'].includes(type)) {
      throw new TypeError('Unknown response type. Possible types are "text", "arrayBuffer", "json", and "stream".');
    }
    const response = await this.#send(pathOf('GET', key), { method: 'GET' });
    if (!response) return null;
    const value = type === 'stream' ? (await response.blob()).stream() : type === 'text' ? textDecoder.decode(await response.arrayBuffer()) : await response[type]();
    return { value, metadata: null, etag: response.headers.get('etag'), ...decodeAttributes(response.headers.get('content-type') ?? '') };
  }

  /** Returns null if the key has no value. */
  async #send(path: string, init: RequestInit): Promise<Response | null> {
    const response = await runtimeFetch(this.#origin + path, init);
    if (response.ok) return response;
    const reason = (await response.text()).trim();
    if (response.status === 404 && init.method === 'GET') return null;
    throw refusal(response, `KV ${init.method} failed: ${response.status} ${reason}`);
  }
}

async function readValue({ status, body }: Incoming, decoding: typeof decoder): Promise<string | null> {
  const text = decoding.decode(await readAll(body ?? ''));
  if (status === 404) return null;
  if (status >= 300) throw new Error(`KV GET failed: ${status} ${text.trim()}`);
  return text;
}

async function bulk(keys: string[], read: (key: string) => Promise<unknown>): Promise<Map<string, unknown>> {
  if (keys.length > maxBulk) throw new Error(`KV GET_BULK failed: 400 You can request a maximum of ${maxBulk} keys`);
  return new Map(await Promise.all(keys.map(async (key) => [key, await read(key)] as const)));
}

function pathOf(method: string, key: unknown): string {
  return encodeURIComponent(validateKey(method, key));
}

bind('kv', ({ resource }) => new KvNamespace(resource));
