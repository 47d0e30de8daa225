// SubtleCrypto (https://w3c.github.io/webcrypto/). Each operation runs synchronously in the host.
import { host } from '../host.ts';
import { attempt, bytes, fail, hashId, normalize, secretLength, truncateBits, unsigned, type Params } from './algorithms.ts';
import { exportKey, generateKey, importKey, stateOf, type CryptoKey } from './key.ts';
import { digest, equalBytes, type HostKey, type KeyMaterial, type SignOptions } from './primitives.ts';

export class SubtleCrypto {
  constructor() {
    throw new TypeError('Illegal constructor');
  }

  async digest(algorithm: unknown, data: unknown) {
    return digest(hashId(algorithm), bytes(data, 'data')).buffer;
  }

  async generateKey(algorithm: unknown, extractable: boolean, usages: KeyUsage[]) {
    return generateKey(normalize(algorithm), extractable, usages);
  }

  async importKey(format: string, data: unknown, algorithm: unknown, extractable: boolean, usages: KeyUsage[]) {
    return importKey(format, data, normalize(algorithm), extractable, usages);
  }

  async exportKey(format: string, key: CryptoKey) {
    return exportKey(format, key);
  }

  async encrypt(algorithm: unknown, key: CryptoKey, data: unknown) {
    return useKey(algorithm, key, 'encrypt', (use) => crypt(use, bytes(data, 'data'), true)).buffer;
  }

  async decrypt(algorithm: unknown, key: CryptoKey, data: unknown) {
    return useKey(algorithm, key, 'decrypt', (use) => crypt(use, bytes(data, 'data'), false)).buffer;
  }

  async sign(algorithm: unknown, key: CryptoKey, data: unknown) {
    return useKey(algorithm, key, 'sign', (use) => sign(use, bytes(data, 'data'))).buffer;
  }

  async verify(algorithm: unknown, key: CryptoKey, signature: unknown, data: unknown) {
    return useKey(algorithm, key, 'verify', (use) => verify(use, bytes(data, 'data'), bytes(signature, 'signature')));
  }

  async deriveBits(algorithm: unknown, key: CryptoKey, length: unknown = null) {
    return useKey(algorithm, key, 'deriveBits', (use) => derive(use, length === null ? null : unsigned(length, 'length'))).buffer;
  }

  async deriveKey(algorithm: unknown, key: CryptoKey, derivedAlgorithm: unknown, extractable: boolean, usages: KeyUsage[]) {
    const derived = normalize(derivedAlgorithm);
    const secret = useKey(algorithm, key, 'deriveKey', (use) => derive(use, secretLength(derived)));
    return importKey('raw', secret, derived, extractable, usages);
  }

  async wrapKey(format: string, key: CryptoKey, wrappingKey: CryptoKey, algorithm: unknown) {
    return useKey(algorithm, wrappingKey, 'wrapKey', (use) => {
      const exported = exportKey(format, key);
      if (format !== 'jwk') return crypt(use, bytes(exported, 'key'), true);
      const json = JSON.stringify(exported);
      const padded = use.params.name === 'AES-KW' ? json.padEnd(Math.ceil(json.length / 8) * 8) : json;
      return crypt(use, new TextEncoder().encode(padded), true);
    }).buffer;
  }

  async unwrapKey(format: string, wrapped: unknown, key: CryptoKey, algorithm: unknown, keyAlgorithm: unknown, extractable: boolean, usages: KeyUsage[]) {
    const data = useKey(algorithm, key, 'unwrapKey', (use) => crypt(use, bytes(wrapped, 'wrappedKey'), false));
    return importKey(format, format === 'jwk' ? parseJWK(data) : data, normalize(keyAlgorithm), extractable, usages);
  }

  /** An extension of Workers. */
  timingSafeEqual(first: unknown, second: unknown): boolean {
    const a = bytes(first, 'a');
    const b = bytes(second, 'b');
    if (a.length !== b.length) throw new TypeError('Input buffers must have the same byte length');
    return equalBytes(a, b);
  }
}

/** A permitted use of a key. */
interface Use {
  params: Params;
  material: KeyMaterial;
  /** The hash that belongs to an RSA or HMAC key. */
  keyHash: unknown;
}

function useKey<T>(algorithm: unknown, key: CryptoKey, usage: KeyUsage, operation: (use: Use) => T): T {
  const params = normalize(algorithm);
  const { material, usages, algorithm: own } = stateOf(key);
  if (own.name !== params.name) fail('InvalidAccess', `the key is for ${own.name}, not for ${params.name}`);
  if (!usages.includes(usage)) fail('InvalidAccess', `the key does not have the usage ${usage}`);
  return attempt('Operation', () => operation({ params, material, keyHash: own.hash }));
}

function crypt({ params, material, keyHash }: Use, data: Uint8Array, encrypt: boolean): Uint8Array {
  const optional = (name: string) => (params[name] === undefined ? '' : bytes(params[name], name));
  switch (params.name) {
    case 'AES-GCM': {
      const tagBits = unsigned(params.tagLength ?? 128, 'tagLength');
      if (![32, 64, 96, 104, 112, 120, 128].includes(tagBits)) fail('Operation', `${tagBits} is not a valid tag length for AES-GCM`);
      return host(encrypt ? 'cipher.seal' : 'cipher.open', 'gcm', material, bytes(params.iv, 'iv'), data, optional('additionalData'), tagBits / 8);
    }
    case 'AES-CBC':
      return host('cipher.blocks', 'cbc', material, bytes(params.iv, 'iv'), data, encrypt, true);
    case 'AES-CTR':
      return host('cipher.xor', 'ctr', material, bytes(params.counter, 'counter'), data, 0, unsigned(params.length, 'length'));
    case 'AES-KW':
      return host(encrypt ? 'cipher.wrap' : 'cipher.unwrap', material, data);
    default:
      return host(encrypt ? 'key.encrypt' : 'key.decrypt', material, data, hashId(keyHash), optional('label'));
  }
}

function signatureInput({ params, keyHash }: Use, data: Uint8Array): [Uint8Array, SignOptions] {
  if (params.name === 'Ed25519') return [data, {}];
  const hash = hashId(keyHash ?? params.hash);
  const pss = params.name === 'RSA-PSS';
  return [digest(hash, data), { hash, pss, saltLength: pss ? unsigned(params.saltLength, 'saltLength') : undefined, p1363: true }];
}

function sign(use: Use, data: Uint8Array): Uint8Array {
  if (use.material instanceof Uint8Array) return digest(hashId(use.keyHash), data, use.material);
  return host('key.sign', use.material, ...signatureInput(use, data));
}

function verify(use: Use, data: Uint8Array, signature: Uint8Array): boolean {
  if (use.material instanceof Uint8Array) return equalBytes(sign(use, data), signature);
  return host('key.verify', use.material, ...signatureInput(use, data), signature);
}

function derive({ params, material }: Use, bits: number | null): Uint8Array {
  if (!(material instanceof Uint8Array)) return agree(params, material, bits);
  const hash = hashId(params.hash);
  const salt = bytes(params.salt, 'salt');
  if (bits === null || bits % 8 !== 0) fail('Operation', `${params.name} needs a length that is a multiple of 8`);
  if (params.name === 'HKDF') return host('kdf.hkdf', hash, material, salt, bytes(params.info, 'info'), bits / 8);
  return host('kdf.pbkdf2', hash, material, salt, unsigned(params.iterations, 'iterations'), bits / 8);
}

function agree(params: Params, key: HostKey, bits: number | null): Uint8Array {
  const { algorithm, material: peer } = stateOf(params.public);
  if (peer instanceof Uint8Array || peer.private || peer.kind !== key.kind || algorithm.name !== params.name) {
    fail('InvalidAccess', `the other key must be a public ${params.name} key on the same curve`);
  }
  const secret = host<Uint8Array>('key.agree', key, peer);
  if (bits === null) return secret;
  return bits <= secret.length * 8 ? truncateBits(secret, bits) : fail('Operation', `the shared secret has only ${secret.length * 8} bits`);
}

function parseJWK(data: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder().decode(data));
  } catch {
    fail('Data', 'the unwrapped key is not a JSON Web Key');
  }
}
