// Signatures, RSA encryption and key agreement.
import { HostDigest, digest, publicKeyOf, type HostKey, type SignOptions } from '../../crypto/primitives.ts';
import { codedError, host } from '../../host.ts';
import { encode, toBuffer, toBytes, withOptionalCallback } from '../internal/bytes.ts';
import { notSupported } from '../internal/errors.ts';
import { Hashing, hashId } from './hash.ts';
import { asymmetricKey, curveKind, invalidValue, keyOptions, privateKey } from './keys.ts';
import type { TransformOptions } from './lazy-transform.ts';

export const constants = {
  RSA_PKCS1_PADDING: 1,
  RSA_NO_PADDING: 3,
  RSA_PKCS1_OAEP_PADDING: 4,
  RSA_X931_PADDING: 5,
  RSA_PKCS1_PSS_PADDING: 6,
  RSA_PSS_SALTLEN_DIGEST: -1,
  RSA_PSS_SALTLEN_MAX_SIGN: -2,
  RSA_PSS_SALTLEN_AUTO: -2,
};

/** Returns the requested padding if it is one of those given. The first is the default. */
function paddingOf(key: unknown, ...supported: (keyof typeof constants)[]): keyof typeof constants {
  const { padding } = keyOptions(key);
  const name = supported.find((candidate) => padding === undefined || constants[candidate] === padding);
  if (!name) throw notSupported(`RSA padding ${padding} for this operation`, `use ${supported.join(' or ')}`);
  return name;
}

function signOptions(key: unknown, hash?: string): SignOptions {
  const { saltLength, dsaEncoding = 'der' } = keyOptions(key);
  if (dsaEncoding !== 'der' && dsaEncoding !== 'ieee-p1363') throw invalidValue('options.dsaEncoding', dsaEncoding);
  return {
    hash,
    pss: paddingOf(key, 'RSA_PKCS1_PADDING', 'RSA_PKCS1_PSS_PADDING') === 'RSA_PKCS1_PSS_PADDING',
    saltLength: saltLength === constants.RSA_PSS_SALTLEN_AUTO ? undefined : saltLength,
    p1363: dsaEncoding !== 'der',
  };
}

export class Sign extends Hashing {
  sign(key: unknown, encoding?: string) {
    const options = signOptions(key, this.unfinished.hash);
    return encode(host('key.sign', privateKey(key), this.digest(), options), encoding);
  }
}

export class Verify extends Hashing {
  verify(key: unknown, signature: unknown, encoding?: string): boolean {
    const options = signOptions(key, this.unfinished.hash);
    return host('key.verify', asymmetricKey(key), this.digest(), options, toBytes(signature, 'signature', encoding));
  }
}

export const createSign = (algorithm: string, options?: TransformOptions) => new Sign(new HostDigest(hashId(algorithm)), options);
export const createVerify = (algorithm: string, options?: TransformOptions) => new Verify(new HostDigest(hashId(algorithm)), options);

function signatureArguments(key: HostKey, algorithm: unknown, data: unknown, options: unknown): [HostKey, Uint8Array, SignOptions] {
  if (key.kind === 'Ed25519' && algorithm == null) return [key, toBytes(data, 'data'), {}];
  const hash = hashId(algorithm ?? 'sha256');
  return [key, digest(hash, toBytes(data, 'data')), signOptions(options, hash)];
}

export const sign = withOptionalCallback((algorithm: unknown, data: unknown, key: unknown) =>
  toBuffer(host('key.sign', ...signatureArguments(privateKey(key), algorithm, data, key))),
);

export const verify = withOptionalCallback((algorithm: unknown, data: unknown, key: unknown, signature: unknown) =>
  host('key.verify', ...signatureArguments(asymmetricKey(key), algorithm, data, key), toBytes(signature, 'signature')),
);

const rsaInput = (key: unknown, data: unknown) => toBytes(data, 'buffer', keyOptions(key).encoding);

function oaepArguments(key: unknown): [string, Uint8Array] {
  const { oaepHash = 'sha1', oaepLabel = '', encoding } = keyOptions(key);
  return [hashId(oaepHash), toBytes(oaepLabel, 'oaepLabel', encoding)];
}

export function publicEncrypt(key: unknown, data: unknown): Buffer {
  const oaep = paddingOf(key, 'RSA_PKCS1_OAEP_PADDING', 'RSA_PKCS1_PADDING') === 'RSA_PKCS1_OAEP_PADDING';
  return toBuffer(host('key.encrypt', asymmetricKey(key), rsaInput(key, data), ...(oaep ? oaepArguments(key) : [])));
}

export function privateDecrypt(key: unknown, data: unknown): Buffer {
  paddingOf(key, 'RSA_PKCS1_OAEP_PADDING');
  return toBuffer(host('key.decrypt', privateKey(key), rsaInput(key, data), ...oaepArguments(key)));
}

export function privateEncrypt(key: unknown, data: unknown): Buffer {
  paddingOf(key, 'RSA_PKCS1_PADDING');
  const rsa = privateKey(key);
  if (rsa.kind !== 'RSA') throw invalidValue('key', `a ${rsa.kind} key instead of an RSA key`);
  return toBuffer(host('key.sign', rsa, rsaInput(key, data), {}));
}

export function publicDecrypt(key: unknown, data: unknown): Buffer {
  paddingOf(key, 'RSA_PKCS1_PADDING');
  return toBuffer(host('key.recover', asymmetricKey(key), rsaInput(key, data)));
}

export const diffieHellman = withOptionalCallback((keys: { privateKey: unknown; publicKey: unknown }) =>
  toBuffer(host('key.agree', privateKey(keys.privateKey), asymmetricKey(keys.publicKey))),
);

function formatPoint(key: HostKey, format = 'uncompressed'): Uint8Array {
  const point = host<Uint8Array>('key.export', publicKeyOf(key), 'raw');
  if (format === 'uncompressed') return point;
  if (format !== 'compressed') throw notSupported(`the point format ${format}`);
  point[0] = 2 + (point[point.length - 1] & 1); // SEC 1, section 2.3.3: the parity of y, followed by x
  return point.slice(0, (point.length + 1) / 2);
}

export class ECDH {
  readonly #kind: string;
  #key: HostKey | undefined;

  constructor(curve: string) {
    this.#kind = curveKind(curve);
  }

  static convertKey(key: unknown, curve: string, inputEncoding?: string, outputEncoding?: string, format?: string) {
    return encode(formatPoint(host('key.import', 'raw', toBytes(key, 'key', inputEncoding), curveKind(curve)), format), outputEncoding);
  }

  get #own(): HostKey {
    if (!this.#key) throw codedError('ERR_CRYPTO_INVALID_STATE', 'call generateKeys() or setPrivateKey() first');
    return this.#key;
  }

  generateKeys(encoding?: string, format?: string) {
    this.#key = host('key.generate', this.#kind);
    return this.getPublicKey(encoding, format);
  }

  setPrivateKey(key: unknown, encoding?: string): this {
    this.#key = host('key.import', 'raw-private', toBytes(key, 'key', encoding), this.#kind);
    return this;
  }

  getPrivateKey(encoding?: string) {
    return encode(host('key.export', this.#own, 'raw'), encoding);
  }

  getPublicKey(encoding?: string, format?: string) {
    return encode(formatPoint(this.#own, format), encoding);
  }

  computeSecret(point: unknown, inputEncoding?: string, outputEncoding?: string) {
    const peer = host<HostKey>('key.import', 'raw', toBytes(point, 'key', inputEncoding), this.#kind);
    return encode(host('key.agree', this.#own, peer), outputEncoding);
  }
}

export const createECDH = (curve: string) => new ECDH(curve);
