// Workers KV on a bucket. Values are stored as they are, so other languages and `perigee state` can read them.
// getEntry(), add(), atomic(), bookmark() and useBookmark() are extensions that Workers KV does not have.
import type { Reply } from '../runtime/reply.ts';
import type { Entry } from '../web/headers.ts';
import { currentCaller, namingCaller, withCaller, type Caller } from '../web/stack-trace.ts';
import { AtomicBatch, bucketNames } from './atomic.ts';
import { bind } from './config.ts';
import { decodeAttributes, encodePutOptions, encodeValue, formatTTL, validateAmount, validateKey } from './kv-format.ts';
import { callService } from './node-service.ts';

// The limits of Workers KV.
const maxListed = 1000;
const maxBulk = 100;

const noOptions = { query: '', attributes: '' };

type Format = 'text' | 'json' | 'arrayBuffer' | 'stream';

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

  // cacheTtl permits stale reads. It is at least 30 seconds, which both current and local reads satisfy.
  async get(key: string | string[], type?: Perigee.KVType): Promise<unknown> {
    if (Array.isArray(key)) return bulk(key, (one) => this.get(one, type));
    const format = type === undefined ? 'text' : formatOf(type);
    const caller = currentCaller();
    const reply = await callService({ caller, method: 'GET', url: this.#origin + pathOf('GET', key), streams: format === 'arrayBuffer' || format === 'stream' });
    return reply.status === 200 && format === 'text' ? reply.text : valueOf(reply, format, caller);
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
    const { 0: body, 1: type } = encodeValue(value); // Iterators are slow in the engine.
    const { query, attributes } = options == null ? noOptions : encodePutOptions(options);
    await this.#send('PUT', path + query, body, [['content-type', type + attributes]]);
  }

  async add(key: string, amount = 1, options?: Perigee.KVAddOptions): Promise<number> {
    const ttl = formatTTL(options?.expirationTtl);
    return Number(await this.#send('POST', `${pathOf('POST', key)}?add=${validateAmount(amount)}${ttl ? `&ttl=${ttl}` : ''}`));
  }

  atomic(): Perigee.AtomicBatch {
    return new AtomicBatch(this.#origin);
  }

  async bookmark(): Promise<string> {
    return await this.#send('GET', '?bookmark');
  }

  async useBookmark(bookmark: string | null | undefined): Promise<void> {
    if (bookmark) await this.#send('PUT', '?bookmark', String(bookmark));
  }

  async delete(key: string): Promise<void> {
    await this.#send('DELETE', pathOf('DELETE', key));
  }

  async list(options?: Perigee.KVListOptions): Promise<Perigee.KVList> {
    const limit = Math.trunc(options?.limit ?? 0);
    if (limit > maxListed) throw new Error(`KV GET failed: 400 Invalid key_count_limit of ${limit}. Please specify an integer less than ${maxListed}.`);
    const query = new URLSearchParams({ order: 'key', prefix: options?.prefix ?? '', limit: String(limit > 0 ? limit : maxListed), from: options?.cursor ?? '' });
    const page: BucketList = JSON.parse(await this.#send('GET', `?${query}`));
    const keys = page.keys.map(({ key, type }) => ({ name: key, ...decodeAttributes(type ?? '') }));
    return { keys, list_complete: !page.next, ...(page.next && { cursor: page.next }), cacheStatus: null };
  }

  async #read(key: string, type?: Perigee.KVType): Promise<Perigee.KVVersionedEntry | null> {
    const format = formatOf(type);
    const caller = currentCaller();
    const streams = format === 'arrayBuffer' || format === 'stream';
    const reply = await callService({ caller, method: 'GET', url: this.#origin + pathOf('GET', key), wanted: 'etag,content-type', streams });
    if (reply.status === 404) return null;

    const { etag = null, 'content-type': mediaType = '' } = reply.headers;
    const value = valueOf(reply, format, caller);
    return { value: streams ? await value : value, metadata: null, etag, ...decodeAttributes(mediaType) };
  }

  /** Returns the text of a successful reply. */
  async #send(method: string, path: string, body?: BodyInit, headers?: Entry[]): Promise<string> {
    const caller = currentCaller();
    const reply = await callService({ caller, method, url: this.#origin + path, headers, body });
    if (reply.status >= 300) throw withCaller(refusal(method, reply), caller);
    return reply.text;
  }
}

function formatOf(type: Perigee.KVType | undefined): Format {
  const format = (typeof type === 'string' ? type : type?.type) ?? 'text';
  if (format === 'text' || format === 'json' || format === 'arrayBuffer' || format === 'stream') return format;
  throw new TypeError('Unknown response type. Possible types are "text", "arrayBuffer", "json", and "stream".');
}

/** Returns a promise if the reply has a response. */
function valueOf(reply: Reply, format: Format, caller: Caller): unknown {
  const { status, text } = reply;
  try {
    if (status === 404) return null;
    if (status >= 300) throw refusal('GET', reply);
    if (format === 'text') return text;
    if (format === 'json') return JSON.parse(text[0] === '\ufeff' ? text.slice(1) : text);
  } catch (error) {
    throw withCaller(error, caller);
  }
  return format === 'stream' ? reply.response!.blob().then((blob) => blob.stream()) : reply.response!.arrayBuffer();
}

const refusal = (method: string, { status, text }: Reply): Error => new Error(`KV ${method} failed: ${status} ${text.trim()}`);

async function bulk(given: string[], read: (key: string) => Promise<unknown>): Promise<Map<string, unknown>> {
  if (given.length > maxBulk) throw new Error(`KV GET_BULK failed: 400 You can request a maximum of ${maxBulk} keys`);
  const keys = given.slice();
  const values = await Promise.all(keys.map(read));

  const found = new Map<string, unknown>();
  for (let i = 0; i < keys.length; i++) found.set(keys[i], values[i]);
  return found;
}

function pathOf(method: string, key: unknown): string {
  return encodeURIComponent(validateKey(method, key));
}

bind('kv', ({ resource }) => new KvNamespace(resource));
