// The algorithms of Web Crypto, and the validation of their parameters.
import { isBytes, viewOf } from '../host.ts';

/** The usages that each type of key may have. */
type Usages = Partial<Record<KeyType, KeyUsage[]>>;

const wrapping: KeyUsage[] = ['wrapKey', 'unwrapKey'];
const deriving: KeyUsage[] = ['deriveKey', 'deriveBits'];
const cipher: Usages = { secret: ['encrypt', 'decrypt', ...wrapping] };
const signature: Usages = { private: ['sign'], public: ['verify'] };
const agreement: Usages = { private: deriving, public: [] };

export const allUsages: KeyUsage[] = ['encrypt', 'decrypt', 'sign', 'verify', ...deriving, ...wrapping];

export const algorithms: Record<string, Usages> = {
  'AES-CBC': cipher,
  'AES-CTR': cipher,
  'AES-GCM': cipher,
  'AES-KW': { secret: wrapping },
  HMAC: { secret: ['sign', 'verify'] },
  HKDF: { secret: deriving },
  PBKDF2: { secret: deriving },
  'RSA-OAEP': { private: ['decrypt', 'unwrapKey'], public: ['encrypt', 'wrapKey'] },
  'RSA-PSS': signature,
  'RSASSA-PKCS1-v1_5': signature,
  ECDSA: signature,
  Ed25519: signature,
  ECDH: agreement,
  X25519: agreement,
};

const canonicalNames = new Map(Object.keys(algorithms).map((name) => [name.toUpperCase(), name]));
canonicalNames.set('NODE-ED25519', 'Ed25519'); // the earlier name in Workers

/** The host's name and the block size in bits of each hash. MD5 is an extension of Workers. */
export const hashes: Record<string, { id: string; blockBits: number }> = {
  MD5: { id: 'md5', blockBits: 512 },
  'SHA-1': { id: 'sha1', blockBits: 512 },
  'SHA-256': { id: 'sha256', blockBits: 512 },
  'SHA-384': { id: 'sha384', blockBits: 1024 },
  'SHA-512': { id: 'sha512', blockBits: 1024 },
};

/** An algorithm argument with its canonical name. */
export interface Params {
  name: string;
  [member: string]: unknown;
}

export function fail(name: 'NotSupported' | 'InvalidAccess' | 'Data' | 'Operation' | 'Syntax', message: string): never {
  throw new DOMException(message, `${name}Error`);
}

/** Runs host operations and converts their errors to a DOMException. */
export function attempt<T>(name: 'Data' | 'Operation', operation: () => T): T {
  try {
    return operation();
  } catch (error) {
    const { code, message } = error as { code?: unknown; message: string };
    if (typeof code !== 'string') throw error;
    fail(code === 'ERR_NOT_SUPPORTED' ? 'NotSupported' : name, message);
  }
}

function nameOf(algorithm: unknown): string {
  const name = typeof algorithm === 'object' ? (algorithm as Params | null)?.name : algorithm;
  if (name === undefined) throw new TypeError('the algorithm or its hash has no name');
  return String(name);
}

export function normalize(algorithm: unknown): Params {
  const name = canonicalNames.get(nameOf(algorithm).toUpperCase()) ?? fail('NotSupported', `the algorithm ${nameOf(algorithm)} is not supported`);
  return Object.create(typeof algorithm === 'object' ? algorithm : null, { name: { value: name } });
}

export function hashName(algorithm: unknown): string {
  const name = nameOf(algorithm).toUpperCase();
  return hashes[name] ? name : fail('NotSupported', `the hash ${nameOf(algorithm)} is not supported`);
}

export const hashId = (algorithm: unknown): string => hashes[hashName(algorithm)].id;

export function bytes(value: unknown, name: string): Uint8Array {
  if (!isBytes(value)) throw new TypeError(`${name} must be an ArrayBuffer or a view of one`);
  return viewOf(value);
}

export function unsigned(value: unknown, name: string): number {
  const n = Math.trunc(Number(value));
  if (!(n >= 0 && n < 2 ** 32)) throw new TypeError(`${name} must be an integer between 0 and 2^32 - 1`);
  return n;
}

/** Returns the host's kind of key for an asymmetric algorithm. */
export function keyKind({ name, namedCurve }: Params): string {
  if (name.startsWith('RSA')) return 'RSA';
  if (!name.startsWith('EC')) return name;
  if (namedCurve === undefined) throw new TypeError(`${name} needs a namedCurve`);
  const curve = String(namedCurve);
  return ['P-256', 'P-384', 'P-521'].includes(curve) ? curve : fail('NotSupported', `the curve ${curve} is not supported`);
}

/** Returns the number of bits of a secret key that is generated or derived, or null if the algorithm takes any. */
export function secretLength({ name, length, hash }: Params): number | null {
  if (name === 'HKDF' || name === 'PBKDF2') return null;
  if (!algorithms[name].secret) fail('NotSupported', `keys for ${name} cannot be derived`);
  const bits = name === 'HMAC' && length === undefined ? hashes[hashName(hash)].blockBits : unsigned(length, 'length');
  if (name === 'HMAC' ? bits === 0 : ![128, 192, 256].includes(bits)) fail('Operation', `${bits} bits is not a valid key length for ${name}`);
  return bits;
}

/** Returns a copy of the first bits of a byte string. */
export function truncateBits(data: Uint8Array, bits: number): Uint8Array {
  const result = new Uint8Array(data.subarray(0, Math.ceil(bits / 8)));
  if (bits % 8) result[result.length - 1] &= 0xff00 >> bits % 8;
  return result;
}
