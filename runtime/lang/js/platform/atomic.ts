// Atomic batches of checks, writes and queue messages (docs/data/state.md).
import { isBytes, viewOf } from '../host.ts';
import { currentCaller, withCaller } from '../web/stack-trace.ts';
import { toBase64 } from './bytes.ts';
import { encodeAttributes, encodeValue, formatTTL, validateAmount, validateKey } from './kv-format.ts';
import { callService } from './node-service.ts';

/** The bucket name of each KV binding. */
export const bucketNames = new WeakMap<object, string>();

/** For each queue binding, a function that returns the fields of a send operation with the binding's defaults. */
export const messageEncoders = new WeakMap<object, (body: unknown, options?: Perigee.SendOptions) => object>();

interface BatchResponse {
  results: { etag?: string; value?: string; id?: string }[];
}

export class AtomicBatch implements Perigee.AtomicBatch {
  readonly #origin: string;
  readonly #operations: object[] = [];

  constructor(origin: string) {
    this.#origin = origin;
  }

  check(key: string, etag: string | null, options?: Perigee.InBucket): this {
    if (etag !== null && (typeof etag !== 'string' || !etag)) throw new TypeError('check() requires an ETag, "*" for any value, or null for a missing key.');
    return this.#append('check', key, options, { etag });
  }

  put(key: string, value: unknown, options?: Perigee.KVPutOptions & Perigee.InBucket): this {
    if (value instanceof ReadableStream) throw new TypeError('A batch cannot store a stream: read it into an ArrayBuffer first.');
    const [body, type] = encodeValue(value);
    const ttl = formatTTL(options?.expirationTtl);
    // As in KV put(), expirationTtl takes precedence over expiration.
    const attributes = encodeAttributes({ metadata: options?.metadata, expiration: ttl ? undefined : options?.expiration });
    const content = isBytes(body) ? { base64: toBase64(viewOf(body)) } : { value: body };
    return this.#append('put', key, options, { ...content, type: type + attributes, ttl });
  }

  add(key: string, amount = 1, options?: Perigee.KVAddOptions & Perigee.InBucket): this {
    return this.#append('add', key, options, { delta: validateAmount(amount), ttl: formatTTL(options?.expirationTtl) });
  }

  delete(key: string, options?: Perigee.InBucket): this {
    return this.#append('delete', key, options);
  }

  send<Body>(queue: Perigee.Queue<Body>, body: Body, options?: Perigee.SendOptions & { id?: string }): this {
    const encode = messageEncoders.get(queue);
    if (!encode) throw new TypeError('send() requires a queue binding, such as env.JOBS.');
    this.#operations.push({ op: 'send', ...encode(body, options), id: options?.id });
    return this;
  }

  async commit(): Promise<Perigee.CommitResult> {
    if (!this.#operations.length) return { ok: true, results: [] };
    const body = JSON.stringify({ operations: this.#operations });
    const caller = currentCaller();
    const { status, text } = await callService({ caller, method: 'POST', url: `${this.#origin}?batch`, headers: [['content-type', 'application/json']], body });
    if (status === 412) return { ok: false };
    if (status >= 300) throw withCaller(new Error(`KV batch failed: ${status} ${text.trim()}`), caller);
    const { results }: BatchResponse = JSON.parse(text);
    return { ok: true, results: results.map(({ value, ...rest }) => (value === undefined ? rest : { ...rest, sum: Number(value) })) };
  }

  #append(op: string, key: string, options?: Perigee.InBucket, fields?: object): this {
    // A misspelled binding is undefined, and must not select the batch's own bucket.
    const bucket = options && 'bucket' in options ? (bucketNames.get(options.bucket!) ?? null) : undefined;
    if (bucket === null) throw new TypeError('The option "bucket" must be a KV binding, such as env.ORDERS.');
    this.#operations.push({ op, bucket, key: validateKey(op.toUpperCase(), key), ...fields });
    return this;
  }
}
