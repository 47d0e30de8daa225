// Hashes, HMAC and key derivation.
import { HostDigest, digest } from '../../crypto/primitives.ts';
import { codedError, hasHost, host } from '../../host.ts';
import { encode, integer, toBuffer, toBytes, type Callback } from '../internal/bytes.ts';
import { invalidType, notSupported } from '../internal/errors.ts';
import { secretBytes } from './keys.ts';
import { LazyTransform, type TransformOptions } from './lazy-transform.ts';

const names = hasHost ? host<string[]>('hash.names') : [];

export const getHashes = (): string[] => [...names];

/** Returns the host's name for one of OpenSSL's names of a hash, such as RSA-SHA256 or SHA-512/256. */
export function hashId(algorithm: unknown): string {
  if (typeof algorithm !== 'string') throw invalidType('algorithm', 'of type string');
  if (names.includes(algorithm) || !hasHost) return algorithm; // Without a host, the operation explains why it fails.
  const id = algorithm.toLowerCase().replace(/^(rsa|ecdsa-with|ssl3)-|withrsaencryption$/, '').replace(/^sha2?-/, 'sha').replace('/', '-');
  if (names.includes(id)) return id;
  throw codedError('ERR_CRYPTO_INVALID_DIGEST', `the digest ${algorithm} is not supported: use one of ${names.join(', ')}`);
}

/** The base of the classes that hash their input. */
export class Hashing extends LazyTransform {
  #digest: HostDigest;
  #finished = false;

  constructor(state: HostDigest, options?: TransformOptions) {
    super(options);
    this.#digest = state;
  }

  protected get unfinished(): HostDigest {
    if (this.#finished) throw codedError('ERR_CRYPTO_HASH_FINALIZED', 'Digest already called');
    return this.#digest;
  }

  update(data: unknown, encoding?: string): this {
    this.unfinished.update(toBytes(data, 'data', encoding));
    return this;
  }

  digest(encoding?: string) {
    const sum = this.unfinished.sum();
    this.#finished = true;
    return encode(sum, encoding);
  }

  override _transform(chunk: unknown, encoding: string, done: Callback<Buffer>): void {
    this.update(chunk, encoding);
    done(null);
  }

  override _flush(done: Callback<Buffer>): void {
    done(null, toBuffer(this.#digest.sum()));
  }
}

export class Hash extends Hashing {
  constructor(algorithm: string | HostDigest, options?: TransformOptions & { outputLength?: number }) {
    super(algorithm instanceof HostDigest ? algorithm : new HostDigest(hashId(algorithm)), options);
    if (options?.outputLength !== undefined && options.outputLength !== this.unfinished.sum().length) throw notSupported('the option outputLength');
  }

  copy(options?: TransformOptions): Hash {
    return new Hash(this.unfinished.copy(), options);
  }
}

export class Hmac extends Hashing {
  constructor(algorithm: string, key: unknown, options?: TransformOptions) {
    super(new HostDigest(hashId(algorithm), secretBytes(key, options?.encoding)), options);
  }
}

export const createHash = (algorithm: string, options?: TransformOptions) => new Hash(algorithm, options);
export const createHmac = (algorithm: string, key: unknown, options?: TransformOptions) => new Hmac(algorithm, key, options);

export function hash(algorithm: string, data: unknown, options: string | { outputEncoding?: string } = {}) {
  return encode(digest(hashId(algorithm), toBytes(data, 'data')), typeof options === 'string' ? options : (options.outputEncoding ?? 'hex'));
}

export function pbkdf2Sync(password: unknown, salt: unknown, iterations: number, length: number, algorithm: string): Buffer {
  return toBuffer(host('kdf.pbkdf2', hashId(algorithm), toBytes(password, 'password'), toBytes(salt, 'salt'), integer(iterations, 'iterations', 1), integer(length, 'keylen')));
}

export function hkdfSync(algorithm: string, key: unknown, salt: unknown, info: unknown, length: number): ArrayBufferLike {
  return host<Uint8Array>('kdf.hkdf', hashId(algorithm), secretBytes(key), toBytes(salt, 'salt'), toBytes(info, 'info'), integer(length, 'length')).buffer;
}

export function scryptSync(password: unknown, salt: unknown, length: number, options?: Record<string, number> | null): Buffer {
  const option = (name: string, alias: string, standard: number) => integer(options?.[name] ?? options?.[alias] ?? 0, name, 0, 2 ** 32 - 1) || standard;
  const N = option('N', 'cost', 16384);
  const r = option('r', 'blockSize', 8);
  const p = option('p', 'parallelization', 1);
  const needed = 128 * r * (N + p + 2);
  if (needed > (options?.maxmem || 32 << 20)) {
    throw codedError('ERR_CRYPTO_INVALID_SCRYPT_PARAMS', `Invalid scrypt params: they need ${needed} bytes, which exceeds maxmem`);
  }
  return toBuffer(host('kdf.scrypt', toBytes(password, 'password'), toBytes(salt, 'salt'), N, r, p, integer(length, 'keylen')));
}
