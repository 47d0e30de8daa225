// Validation and encoding of keys and values, shared by the KV binding and its batches.
// Expiry and metadata are parameters of the value's media type (docs/reference/state-api.md).
import { isBytes } from '../host.ts';
import { utf8 } from './bytes.ts';

// The limits of Workers KV.
const maxKeyBytes = 512;
const maxMetadataBytes = 1024;
const minTTLSeconds = 60;

/** Returns the key as a string, or throws the error of Workers KV. */
export function validateKey(method: string, key: unknown): string {
  const name = String(key);
  if (name === '') throw new TypeError('Key name cannot be empty.');
  if (name === '.' || name === '..') throw new TypeError(`"${name}" is not allowed as a key name.`);
  const { length } = name.length * 3 > maxKeyBytes ? utf8(name) : name;
  if (length > maxKeyBytes) throw new Error(`KV ${method} failed: 414 UTF-8 encoded length of ${length} exceeds key length limit of ${maxKeyBytes}.`);
  encodeURIComponent(name); // throws on a lone surrogate, which JSON would turn into another key
  return name;
}

/** The longest TTL that the node accepts. */
const maxTTLSeconds = 50 * 365 * 86400;

/** Leaves a TTL to the node, which knows the cluster's time even if its own clock is wrong. */
export function encodePutOptions(options: Perigee.KVPutOptions): { query: string; attributes: string } {
  const ttl = Math.trunc(Number(options.expirationTtl));
  if (!(ttl >= minTTLSeconds && ttl <= maxTTLSeconds)) return { query: '', attributes: encodeAttributes(options) };
  return { query: `?ttl=${ttl}s`, attributes: encodeAttributes({ metadata: options.metadata }) };
}

export function encodeAttributes({ expiration, expirationTtl, metadata }: Perigee.KVPutOptions): string {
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

export function decodeAttributes(mediaType: string): { expiration?: number; metadata?: unknown } {
  const expires = /; perigee-expires=(\d+)/.exec(mediaType);
  const metadata = /; perigee-metadata="([^"]*)"/.exec(mediaType);
  return { ...(expires && { expiration: Number(expires[1]) }), ...(metadata && { metadata: JSON.parse(decodeURIComponent(metadata[1])) }) };
}

/** Returns the body and the media type of a value. */
export function encodeValue(value: unknown): [string | BufferSource, string] {
  if (value === undefined || (typeof value === 'object' && !isBytes(value))) {
    throw new TypeError('KV put() accepts only strings, ArrayBuffers, ArrayBufferViews, and ReadableStreams as values.');
  }
  return isBytes(value) ? [value as BufferSource, 'application/octet-stream'] : [String(value), 'text/plain; charset=utf-8'];
}

/** Formats the TTL of add() or of a batch operation. Workers KV has neither, so its minimum does not apply. */
export function formatTTL(seconds: number | undefined): string | undefined {
  if (seconds === undefined) return undefined;
  if (!(seconds > 0 && seconds < 2 ** 32)) throw new TypeError(`expirationTtl must be a positive number of seconds, but is ${seconds}.`);
  return `${Math.ceil(seconds)}s`;
}

export function validateAmount(amount: number): number {
  if (!Number.isSafeInteger(amount)) throw new TypeError(`add() requires a safe integer, but received the ${typeof amount} ${amount}.`);
  return amount;
}
