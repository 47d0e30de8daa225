// Workers KV on a bucket. Values are stored as they are, so other languages and `perigee state` can read them.
// Expiry and metadata are parameters of the value's media type (state/expiry.go).
import { isBytes } from '../host.ts';
import { utf8 } from './bytes.ts';
import { bind } from './config.ts';

// The limits of Workers KV.
const maxKeyBytes = 512;
const maxMetadataBytes = 1024;
const minTTLSeconds = 60;
const maxListed = 1000;
const maxBulk = 100;

interface BucketList {
  keys: { key: string; type?: string }[];
  next?: string;
}

class KvNamespace {
  readonly #origin: string;

  constructor(bucket: string) {
    this.#origin = `http://${bucket}.state.internal/`;
  }

  async get(key: string | string[], type?: Perigee.KVType): Promise<unknown> {
    if (Array.isArray(key)) return bulk(key, (one) => this.get(one, type));
    return (await this.#read(key, type))?.value ?? null;
  }

  async getWithMetadata(key: string | string[], type?: Perigee.KVType): Promise<unknown> {
    if (Array.isArray(key)) return bulk(key, (one) => this.#read(one, type));
    return { value: null, metadata: null, ...(await this.#read(key, type)), cacheStatus: null };
  }

  async put(key: string, value: unknown, options?: Perigee.KVPutOptions): Promise<void> {
    const path = pathOf('PUT', key);
    if (value instanceof ReadableStream) value = await new Response(value).arrayBuffer();
    if (value === undefined || (typeof value === 'object' && !isBytes(value))) {
      throw new TypeError('KV put() accepts only strings, ArrayBuffers, ArrayBufferViews, and ReadableStreams as values.');
    }
    const [body, type] = isBytes(value) ? [value as BufferSource, 'application/octet-stream'] : [String(value), 'text/plain; charset=utf-8'];
    await this.#send(path, { method: 'PUT', body, headers: { 'content-type': type + encodeAttributes(options ?? {}) } });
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

  // cacheTtl permits stale reads. Buckets always return the latest value, which satisfies it.
  async #read(key: string, options?: Perigee.KVType): Promise<Perigee.KVEntry | null> {
    const type = (typeof options === 'string' ? options : options?.type) ?? 'text';
    if (!['text', 'json', 'arrayBuffer', 'stream'].includes(type)) {
      throw new TypeError('Unknown response type. Possible types are "text", "arrayBuffer", "json", and "stream".');
    }
    const response = await this.#send(pathOf('GET', key), { method: 'GET' });
    if (!response) return null;
    const { metadata = null } = decodeAttributes(response.headers.get('content-type') ?? '');
    return { value: type === 'stream' ? (await response.blob()).stream() : await response[type](), metadata };
  }

  /** Returns null if the key has no value. */
  async #send(path: string, init: RequestInit): Promise<Response | null> {
    const response = await fetch(this.#origin + path, init);
    if (response.ok) return response;
    const reason = (await response.text()).trim();
    if (response.status === 404 && init.method === 'GET') return null;
    throw new Error(`KV ${init.method} failed: ${response.status} ${reason}`);
  }
}

async function bulk(keys: string[], read: (key: string) => Promise<unknown>): Promise<Map<string, unknown>> {
  if (keys.length > maxBulk) throw new Error(`KV GET_BULK failed: 400 You can request a maximum of ${maxBulk} keys`);
  return new Map(await Promise.all(keys.map(async (key) => [key, await read(key)] as const)));
}

function pathOf(method: string, key: unknown): string {
  const name = String(key);
  if (name === '') throw new TypeError('Key name cannot be empty.');
  if (name === '.' || name === '..') throw new TypeError(`"${name}" is not allowed as a key name.`);
  const { length } = utf8(name);
  if (length > maxKeyBytes) throw new Error(`KV ${method} failed: 414 UTF-8 encoded length of ${length} exceeds key length limit of ${maxKeyBytes}.`);
  return encodeURIComponent(name);
}

function encodeAttributes({ expiration, expirationTtl, metadata }: Perigee.KVPutOptions): string {
  const now = Math.floor(Date.now() / 1000);
  if (expirationTtl !== undefined) {
    if (!(expirationTtl >= minTTLSeconds)) throw new Error(`KV PUT failed: 400 Invalid expiration_ttl of ${expirationTtl}. Expiration TTL must be at least ${minTTLSeconds}.`);
    expiration = now + Number(expirationTtl);
  }
  let parameters = '';
  if (expiration !== undefined) {
    if (expiration >= 2 ** 32) throw new TypeError(`The expiration ${expiration} is out of range: use seconds, not milliseconds.`);
    if (!(expiration >= now + minTTLSeconds)) {
      throw new Error(`KV PUT failed: 400 Invalid expiration of ${expiration}. Expiration times must be at least ${minTTLSeconds} seconds in the future.`);
    }
    parameters += `; perigee-expires=${Math.trunc(expiration)}`;
  }
  if (metadata !== undefined && metadata !== null) {
    const json = JSON.stringify(metadata);
    const { length } = utf8(json);
    if (length > maxMetadataBytes) throw new Error(`KV PUT failed: 413 Metadata length of ${length} exceeds limit of ${maxMetadataBytes}.`);
    parameters += `; perigee-metadata="${encodeURIComponent(json)}"`;
  }
  return parameters;
}

function decodeAttributes(mediaType: string): { expiration?: number; metadata?: unknown } {
  const expires = /; perigee-expires=(\d+)/.exec(mediaType);
  const metadata = /; perigee-metadata="([^"]*)"/.exec(mediaType);
  return { ...(expires && { expiration: Number(expires[1]) }), ...(metadata && { metadata: JSON.parse(decodeURIComponent(metadata[1])) }) };
}

bind('kv', ({ resource }) => new KvNamespace(resource));
