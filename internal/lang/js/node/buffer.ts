// node:buffer is the buffer package, plus base64url and the methods that Node.js has added since. The package converts
// text one byte at a time, which is slow in an interpreter, so the common encodings use the engine's own codecs.
import base from '../../modules/npm/buffer.js';
import { unsupported } from './internal/errors.ts';

export const { Buffer, SlowBuffer, INSPECT_MAX_BYTES, kMaxLength } = base;
export const { Blob, File, atob, btoa } = globalThis;
export const { transcode, resolveObjectURL } = unsupported('buffer', ['transcode', 'resolveObjectURL']);
export const kStringMaxLength = 2 ** 30 - 2;
export const constants = { MAX_LENGTH: kMaxLength, MAX_STRING_LENGTH: kStringMaxLength };

type Method = (this: Uint8Array, ...args: unknown[]) => unknown;

const prototype: Record<string, Method> = Buffer.prototype;
const inherited = { ...prototype };
const { from, byteLength, isEncoding } = Buffer;
const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/** Stays below the engine's limit on arguments. */
const maxSearchBytes = 8192;

function normalize(encoding: unknown): string {
  if (encoding === undefined || encoding === 'utf8') return 'utf8';
  const name = typeof encoding === 'string' ? encoding.toLowerCase() : '';
  return name === '' || name === 'utf-8' ? 'utf8' : name;
}

/** The package's base64 decoder accepts both alphabets. */
const forDecoding = (encoding: unknown) => (normalize(encoding) === 'base64url' ? 'base64' : encoding);
const adopt = (bytes: Uint8Array): Buffer => Object.setPrototypeOf(bytes, prototype);
const asBuffer = (value: unknown) => (value instanceof Uint8Array && !Buffer.isBuffer(value) ? from(value.buffer, value.byteOffset, value.length) : value);

function fromString(text: string, encoding: string): Buffer {
  if (encoding === 'utf8') return adopt(encoder.encode(text));
  try {
    if (encoding === 'hex') return adopt(Uint8Array.fromHex(text));
    if (encoding === 'base64' || encoding === 'base64url') return adopt(Uint8Array.fromBase64(text, { alphabet: encoding }));
  } catch {
    // Node.js tolerates malformed input. It decodes hex up to the first invalid pair, and base64 as the package does.
    if (encoding === 'hex') text = text.slice(0, text.search(/[^\da-f]|$/i));
  }
  return from(text, forDecoding(encoding) as BufferEncoding);
}

Object.assign(Buffer, {
  from: (value: unknown, encodingOrOffset?: unknown, length?: number) =>
    typeof value === 'string' ? fromString(value, normalize(encodingOrOffset)) : from(value as ArrayBuffer, encodingOrOffset as number, length),
  byteLength: (value: string | ArrayBuffer, encoding?: string) =>
    typeof value === 'string' && normalize(encoding) === 'utf8' ? encoder.encode(value).length : byteLength(value, forDecoding(encoding) as BufferEncoding),
  isEncoding: (encoding: string) => isEncoding(forDecoding(encoding) as string),
  copyBytesFrom: (view: Uint8Array, offset = 0, length = view.length) => from(Uint8Array.prototype.slice.call(view, offset, offset + length).buffer),
});

Object.assign(prototype, {
  toString(this: Buffer, encoding?: string, start = 0, end = this.length) {
    start = Math.min(Math.max(Math.trunc(start) || 0, 0), this.length);
    end = Math.min(Math.max(Math.trunc(end) || 0, start), this.length);
    const bytes = new Uint8Array(this.buffer, this.byteOffset + start, end - start);
    switch (normalize(encoding)) {
      case 'utf8':
        return decoder.decode(bytes);
      case 'hex':
        return bytes.toHex();
      case 'base64':
        return bytes.toBase64();
      case 'base64url':
        return bytes.toBase64({ alphabet: 'base64url', omitPadding: true });
      default:
        return (inherited.toString as Method).call(this, encoding, start, end);
    }
  },
  write(this: Buffer, text: string, ...args: unknown[]) {
    const encoding = normalize(args.find((arg) => typeof arg === 'string'));
    const [offset = 0, length = this.length] = args.map((arg) => (typeof arg === 'number' ? arg : undefined));
    if (encoding !== 'utf8' || offset < 0 || offset > this.length) return inherited.write.call(this, text, offset, length, forDecoding(encoding));
    return encoder.encodeInto(text, new Uint8Array(this.buffer, this.byteOffset + offset, Math.min(length, this.length - offset))).written;
  },
});

// Node.js accepts any Uint8Array where the package needs a Buffer.
for (const name of ['copy', 'equals', 'indexOf', 'lastIndexOf']) {
  prototype[name] = function (other, ...args) {
    return inherited[name].call(this, asBuffer(other), ...args);
  };
}

/** The package compares one byte at a time. The engine searches a string with one character per byte much faster. */
function search(haystack: Uint8Array, needle: Uint8Array, start: number): number {
  const characters = (bytes: Uint8Array, at: number, length: number): string => Reflect.apply(String.fromCharCode, null, new Uint8Array(bytes.buffer, bytes.byteOffset + at, length));
  const wanted = characters(needle, 0, needle.length);
  // The window grows, so that an early match is cheap too.
  for (let at = start, step = 256; at + needle.length <= haystack.length; at += step, step = Math.min(2 * step, maxSearchBytes)) {
    const found = characters(haystack, at, Math.min(step + needle.length - 1, haystack.length - at)).indexOf(wanted);
    if (found >= 0) return at + found;
  }
  return -1;
}

const { indexOf } = prototype;
prototype.indexOf = function (value, ...args) {
  const start = args[0] ?? 0;
  const needle = args[1] !== undefined || !Number.isInteger(start) ? undefined : typeof value === 'string' ? encoder.encode(value) : value;
  if (!(needle instanceof Uint8Array) || needle.length > maxSearchBytes) return indexOf.call(this, value, ...args);
  return search(this, needle, (start as number) < 0 ? Math.max(this.length + (start as number), 0) : Math.min(start as number, this.length));
};

for (const name of Object.keys(inherited)) {
  if (name.includes('BigUInt')) prototype[name.replace('UInt', 'Uint')] = inherited[name];
}

// These methods are undocumented, but parsers such as busboy depend on them.
for (const encoding of ['ascii', 'base64', 'base64url', 'hex', 'latin1', 'ucs2', 'utf8']) {
  prototype[`${encoding}Slice`] = function (start, end) {
    return (prototype.toString as Method).call(this, encoding, start, end);
  };
  prototype[`${encoding}Write`] = function (text, offset, length) {
    return prototype.write.call(this, text, offset, length, encoding);
  };
}

export function isUtf8(input: BufferSource): boolean {
  try {
    new TextDecoder('utf-8', { fatal: true }).decode(input);
    return true;
  } catch {
    return false;
  }
}

export function isAscii(input: BufferSource): boolean {
  return !/[^\0-\x7f]/.test(decoder.decode(input));
}

globalThis.Buffer = Buffer;

export default { ...base, Blob, File, atob, btoa, constants, isAscii, isUtf8, kStringMaxLength, resolveObjectURL, transcode };
