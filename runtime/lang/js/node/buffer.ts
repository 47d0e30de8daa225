// node:buffer is the buffer package, plus base64url and the methods that Node.js has added since. The package works on one
// byte at a time, which is slow in an interpreter, so it is left with short or unusual arguments, and with reporting errors.
import base from '../../modules/npm/buffer.js';
import { host } from '../host.ts';
import { nodeSettings } from '../runtime/engine.ts';
import { partOf, search } from '../web/search.ts';
import { bytesOf, normalize, shortLength, textOf } from './internal/encodings.ts';
import { unsupported } from './internal/errors.ts';

export const { Buffer, SlowBuffer, INSPECT_MAX_BYTES, kMaxLength } = base;
export const { Blob, File, atob, btoa } = globalThis;
export const { transcode, resolveObjectURL } = unsupported('buffer', ['transcode', 'resolveObjectURL']);
export const kStringMaxLength = 2 ** 30 - 2;
export const constants = { MAX_LENGTH: kMaxLength, MAX_STRING_LENGTH: kStringMaxLength };

type Method = (this: Uint8Array, ...args: unknown[]) => unknown;

const prototype: Record<string, Method> = Buffer.prototype;
const inherited = { ...prototype };
const { from, byteLength, compare, isEncoding } = Buffer;
const { fill: fillBytes } = Uint8Array.prototype;
const encoder = new TextEncoder();

/** Two parts of this size fit into the window of a host call. */
const comparedBytes = 32_000;

/** The package's base64 decoder accepts both alphabets. */
const forDecoding = (encoding: unknown) => (normalize(encoding) === 'base64url' ? 'base64' : encoding);
const adopt = (bytes: Uint8Array): Buffer => Object.setPrototypeOf(bytes, prototype);
const asBuffer = (value: unknown) => (value instanceof Uint8Array && !Buffer.isBuffer(value) ? from(value.buffer, value.byteOffset, value.length) : value);
const isRange = (start: unknown, end: unknown, length: number): boolean =>
  Number.isInteger(start) && Number.isInteger(end) && (start as number) >= 0 && (start as number) <= (end as number) && (end as number) <= length;

function fromString(text: string, encoding: unknown): Buffer {
  const name = normalize(encoding);
  const bytes = bytesOf(text, name);
  return bytes ? adopt(bytes) : from(text, (name === 'base64url' ? 'base64' : name) as BufferEncoding);
}

function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const common = Math.min(a.length, b.length);
  const looped = nodeSettings?.bytes ? Math.min(common, shortLength) : common;
  for (let at = 0; at < looped; at++) if (a[at] !== b[at]) return a[at] < b[at] ? -1 : 1;

  for (let at = looped; at < common; at += comparedBytes) {
    const length = Math.min(comparedBytes, common - at);
    const order = host<number>('bytes.compare', partOf(a, at, length), partOf(b, at, length));
    if (order !== 0) return order;
  }
  return Math.sign(a.length - b.length);
}

Object.assign(Buffer, {
  from(value: unknown, encodingOrOffset?: unknown, length?: number) {
    if (typeof value === 'string') return fromString(value, encodingOrOffset);
    return Array.isArray(value) ? adopt(new Uint8Array(value)) : from(value as ArrayBuffer, encodingOrOffset as number, length);
  },
  byteLength(value: string | ArrayBuffer, encoding?: string) {
    const name = normalize(encoding);
    const needsEncoding = typeof value === 'string' && (name === 'utf8' || name.startsWith('base64'));
    return needsEncoding ? (bytesOf(value, name)?.length ?? byteLength(value, 'base64')) : byteLength(value, encoding as BufferEncoding);
  },
  compare: (a: Uint8Array, b: Uint8Array) => (a instanceof Uint8Array && b instanceof Uint8Array ? compareBytes(a, b) : compare(a, b)),
  isEncoding: (encoding: string) => isEncoding(forDecoding(encoding) as string),
  copyBytesFrom: (view: Uint8Array, offset = 0, length = view.length) => from(Uint8Array.prototype.slice.call(view, offset, offset + length).buffer),
});

Object.assign(prototype, {
  toString(this: Buffer, encoding?: string, start = 0, end = this.length) {
    start = Math.min(Math.max(Math.trunc(start) || 0, 0), this.length);
    end = Math.min(Math.max(Math.trunc(end) || 0, start), this.length);
    return textOf(partOf(this, start, end - start), normalize(encoding)) ?? (inherited.toString as Method).call(this, encoding, start, end);
  },

  write(this: Buffer, text: string, ...args: unknown[]) {
    const encoding = normalize(args.find((arg) => typeof arg === 'string'));
    const [offset = 0, length = this.length] = args.map((arg) => (typeof arg === 'number' ? arg : undefined));
    const isInside = offset >= 0 && offset <= this.length;
    if (isInside && encoding === 'utf8') return encoder.encodeInto(text, partOf(this, offset, Math.min(length, this.length - offset))).written;

    let room = Math.min(length, this.length - offset);
    if (encoding === 'utf16le') room -= room % 2;
    const bytes = typeof text === 'string' ? bytesOf(text, encoding) : undefined;
    if (!bytes || !isRange(offset, offset + room, this.length)) return inherited.write.call(this, text, offset, isInside ? room : length, forDecoding(encoding));

    const written = Math.min(bytes.length, room);
    this.set(partOf(bytes, 0, written), offset);
    return written;
  },

  fill(this: Buffer, value: unknown, ...args: unknown[]) {
    if (typeof value === 'number' && args.length === 0) return fillBytes.call(this, value);
    if (this.length <= shortLength) return inherited.fill.call(this, value, ...args);

    const encodingAt = typeof value === 'string' ? args.findIndex((arg) => typeof arg === 'string') : -1;
    const [start = 0, end = this.length, other] = (encodingAt < 0 ? args : args.slice(0, encodingAt)) as number[];
    const isPlain = other === undefined && isRange(start, end, this.length);
    if (isPlain && typeof value === 'number') return fillBytes.call(this, value, start, end);

    const pattern = typeof value === 'string' && isPlain ? fromString(value, args[encodingAt]) : value;
    if (!isPlain || !(pattern instanceof Uint8Array) || pattern.length === 0) return inherited.fill.call(this, value, ...args);

    const target = partOf(this, start, end - start);
    target.set(partOf(pattern, 0, Math.min(pattern.length, target.length)));
    for (let filled = pattern.length; filled < target.length; filled *= 2) target.copyWithin(filled, 0, filled);
    return this;
  },

  compare(this: Buffer, other: Uint8Array, start = 0, end = other?.length, ownStart = 0, ownEnd = this.length) {
    const isPlain = other instanceof Uint8Array && isRange(start, end, other.length) && isRange(ownStart, ownEnd, this.length);
    if (!isPlain) return inherited.compare.call(this, other, start, end, ownStart, ownEnd);
    return compareBytes(partOf(this, ownStart, ownEnd - ownStart), partOf(other, start, end - start));
  },
});

// Node.js accepts any Uint8Array where the package needs a Buffer.
for (const name of ['copy', 'equals']) {
  prototype[name] = function (other, ...args) {
    return inherited[name].call(this, asBuffer(other), ...args);
  };
}

/** Is search for UTF-16, where only whole code units count. */
function searchWide(haystack: Uint8Array, needle: Uint8Array, start: number, backward: boolean): number {
  if (needle.length < 2) return -1;

  const units = partOf(needle, 0, needle.length & ~1);
  let at = search(haystack, units, start & ~1, backward);
  while (at % 2 === 1) at = search(haystack, units, backward ? at - 1 : at + 1, backward);
  return at;
}

for (const [name, backward] of [['indexOf', false], ['lastIndexOf', true]] as const) {
  prototype[name] = function (value, offset, given) {
    const encoding = normalize(typeof offset === 'string' ? offset : given);
    const needle = typeof value === 'string' ? (bytesOf(value, encoding) ?? fromString(value, encoding)) : value;
    if (!(needle instanceof Uint8Array)) return inherited[name].call(this, value, typeof offset === 'string' ? undefined : offset);

    let start = typeof offset === 'string' ? NaN : Math.trunc(offset as number);
    if (Number.isNaN(start)) start = backward ? this.length : 0;
    if (start < 0) start += this.length;
    if (start < 0 && backward && needle.length > 0) return -1;
    start = Math.min(Math.max(start, 0), this.length);
    return encoding === 'utf16le' && needle.length > 0 ? searchWide(this, needle, start, backward) : search(this, needle, start, backward);
  };
}

// Reversing all bytes and then the order of the words reverses the bytes of each word.
for (const [name, Words] of [['swap16', Uint16Array], ['swap32', Uint32Array], ['swap64', BigUint64Array]] as const) {
  prototype[name] = function () {
    if (this.length <= shortLength || this.length % Words.BYTES_PER_ELEMENT !== 0) return inherited[name].call(this);
    const reversed = new Uint8Array(this).reverse();
    new Words(reversed.buffer).reverse();
    this.set(reversed);
    return this;
  };
}

Object.assign(prototype, { toLocaleString: prototype.toString });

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
  return isUtf8(input) && new TextDecoder('utf-8', { ignoreBOM: true }).decode(input).length === input.byteLength;
}

globalThis.Buffer = Buffer;

export default { ...base, Blob, File, atob, btoa, constants, isAscii, isUtf8, kStringMaxLength, resolveObjectURL, transcode };
