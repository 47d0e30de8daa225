// CryptoKey, and the generation, import and export of keys.
import { host, isBytes } from '../host.ts';
import { algorithms, allUsages, attempt, bytes, fail, hashName, keyKind, secretLength, truncateBits, unsigned, type Params } from './algorithms.ts';
import { fillRandom, keyType, publicKeyOf, type HostKey, type KeyMaterial } from './primitives.ts';

interface KeyState {
  material: KeyMaterial;
  algorithm: Params;
  extractable: boolean;
  usages: KeyUsage[];
}

const states = new WeakMap<object, KeyState>();

export function stateOf(key: unknown): KeyState {
  const state = states.get(key as object);
  if (!state) throw new TypeError('the key must be a CryptoKey');
  return state;
}

export class CryptoKey {
  declare readonly type: KeyType;
  declare readonly extractable: boolean;
  declare readonly algorithm: KeyAlgorithm;
  declare readonly usages: KeyUsage[];

  constructor() {
    throw new TypeError('Illegal constructor');
  }
}

/** Checks that key material and usages suit an algorithm, and returns the key. */
export function createKey(material: KeyMaterial, params: Params, extractable: boolean, requested: KeyUsage[]): CryptoKey {
  const type = keyType(material);
  const allowed = algorithms[params.name][type] ?? fail('Data', `${params.name} does not use ${type} keys`);
  const usages = checkUsages(requested, allowed, params.name);
  if (usages.length === 0 && type !== 'public') fail('Syntax', `a ${type} key needs at least one usage`);
  const describe = () => (material instanceof Uint8Array ? describeSecret(material, params) : describeAsymmetric(material, params));
  const state = { material, algorithm: describe(), extractable: Boolean(extractable), usages };
  // The properties are copies, so that changing them does not change what the key permits.
  const key = Object.create(CryptoKey.prototype, {
    type: { value: type, enumerable: true },
    extractable: { value: state.extractable, enumerable: true },
    algorithm: { value: describe(), enumerable: true },
    usages: { value: [...usages], enumerable: true },
  });
  states.set(key, state);
  return key;
}

function checkUsages(requested: KeyUsage[], allowed: KeyUsage[], name: string): KeyUsage[] {
  const usages = [...requested];
  for (const usage of usages) {
    if (!allUsages.includes(usage)) throw new TypeError(`${usage} is not a key usage`);
    if (!allowed.includes(usage)) fail('Syntax', `this ${name} key cannot have the usage ${usage}`);
  }
  return allowed.filter((usage) => usages.includes(usage));
}

function describeSecret(secret: Uint8Array, { name, hash, length }: Params): Params {
  const bits = secret.length * 8;
  if (name.startsWith('AES')) {
    return [128, 192, 256].includes(bits) ? { name, length: bits } : fail('Data', `an AES key must have 128, 192 or 256 bits, got ${bits}`);
  }
  if (name !== 'HMAC') return { name };
  const stated = length === undefined ? bits : unsigned(length, 'length');
  if (bits === 0) fail('Data', 'an HMAC key must not be empty');
  if (stated > bits || stated <= bits - 8) fail('Data', `the HMAC key has ${bits} bits, not ${stated}`);
  return { name, hash: { name: hashName(hash) }, length: stated };
}

function describeAsymmetric(key: HostKey, params: Params): Params {
  const { name } = params;
  if (key.kind !== keyKind(params)) fail('Data', `expected a key for ${keyKind(params)}, got one for ${key.kind}`);
  if (name.startsWith('EC')) return { name, namedCurve: key.kind };
  if (key.exponent === undefined) return { name };
  const exponent = [];
  for (let e = key.exponent; e > 0; e >>>= 8) exponent.unshift(e & 0xff);
  return { name, modulusLength: key.bits, publicExponent: new Uint8Array(exponent), hash: { name: hashName(params.hash) } };
}

export function generateKey(params: Params, extractable: boolean, requested: KeyUsage[]): CryptoKey | CryptoKeyPair {
  const { secret, private: privateUsages = [], public: publicUsages = [] } = algorithms[params.name];
  if (secret) {
    const bits = secretLength(params) ?? fail('NotSupported', `keys for ${params.name} cannot be generated`);
    return createKey(truncateBits(fillRandom(new Uint8Array(Math.ceil(bits / 8))), bits), params, extractable, requested);
  }
  const usages = checkUsages(requested, [...privateUsages, ...publicUsages], params.name);
  const kind = keyKind(params);
  const bits = kind === 'RSA' ? unsigned(params.modulusLength, 'modulusLength') : null;
  const exponent = kind === 'RSA' ? bytes(params.publicExponent, 'publicExponent').reduce((n, byte) => n * 256 + byte, 0) : null;
  const key = attempt('Operation', () => host<HostKey>('key.generate', kind, bits, exponent));
  return {
    publicKey: createKey(publicKeyOf(key), params, true, usages.filter((usage) => publicUsages.includes(usage))),
    privateKey: createKey(key, params, extractable, usages.filter((usage) => privateUsages.includes(usage))),
  };
}

function checkFormat(format: string, name: string): void {
  if (!['raw', 'jwk', 'spki', 'pkcs8'].includes(format)) throw new TypeError(`${format} is not a key format`);
  let supported = format !== 'raw' || !name.startsWith('RSA');
  if (algorithms[name].secret) supported = format === 'raw' || (format === 'jwk' && !name.includes('KDF'));
  if (!supported) fail('NotSupported', `keys for ${name} have no ${format} format`);
}

export function importKey(format: string, data: unknown, params: Params, extractable: boolean, usages: KeyUsage[]): CryptoKey {
  checkFormat(format, params.name);
  if (extractable && params.name.includes('KDF')) fail('Syntax', `keys for ${params.name} cannot be extractable`);
  if (format === 'jwk') return importJWK(data as JsonWebKey, params, extractable, usages);
  const encoded = bytes(data, 'the key data');
  const material = algorithms[params.name].secret
    ? new Uint8Array(encoded)
    : attempt('Data', () => host<HostKey>('key.import', format, encoded, format === 'raw' ? keyKind(params) : null));
  return createKey(material, params, extractable, usages);
}

function importJWK(jwk: JsonWebKey, params: Params, extractable: boolean, usages: KeyUsage[]): CryptoKey {
  if (typeof jwk !== 'object' || jwk === null || isBytes(jwk)) throw new TypeError('a JSON Web Key must be an object');
  if (!['oct', 'RSA', 'EC', 'OKP'].includes(jwk.kty ?? '')) fail('Data', `the "kty" of the JSON Web Key is invalid: ${jwk.kty}`);
  const material = jwk.kty === 'oct' ? decodeSecret(jwk.k) : attempt('Data', () => host<HostKey>('key.import', 'jwk', jwk));
  const key = createKey(material, params, extractable, usages);
  const conflict = (member: string) => fail('Data', `the "${member}" of the JSON Web Key does not allow this use`);
  const use = key.usages.includes('sign') || key.usages.includes('verify') ? 'sig' : 'enc';
  const alg = jwkAlgorithm(stateOf(key).algorithm);
  if (jwk.use !== undefined && key.usages.length > 0 && jwk.use !== use) conflict('use');
  if (key.usages.some((usage) => jwk.key_ops?.includes(usage) === false)) conflict('key_ops');
  if (jwk.ext === false && extractable) conflict('ext');
  if (jwk.alg !== undefined && alg && jwk.alg !== alg && !(alg === 'Ed25519' && jwk.alg === 'EdDSA')) conflict('alg');
  return key;
}

function decodeSecret(k: unknown): Uint8Array {
  try {
    return Uint8Array.from(atob((k as string).replaceAll('-', '+').replaceAll('_', '/')), (c) => c.charCodeAt(0));
  } catch {
    fail('Data', 'the "k" of the JSON Web Key is missing or is not base64url');
  }
}

/** Returns the "alg" of RFC 7518 for a key's algorithm. */
function jwkAlgorithm({ name, hash, length, namedCurve }: Params): string | undefined {
  if (name.startsWith('AES')) return `A${length}${name.slice('AES-'.length)}`;
  const size = hash && hashName(hash).slice('SHA-'.length);
  return {
    HMAC: `HS${size}`,
    'RSASSA-PKCS1-v1_5': `RS${size}`,
    'RSA-PSS': `PS${size}`,
    'RSA-OAEP': size === '1' ? name : `${name}-${size}`,
    ECDSA: { 'P-256': 'ES256', 'P-384': 'ES384', 'P-521': 'ES512' }[String(namedCurve)],
    Ed25519: name,
  }[name];
}

/** Returns the members of a JSON Web Key that hold the key itself. */
export function materialToJWK(material: KeyMaterial): JsonWebKey {
  if (!(material instanceof Uint8Array)) return host('key.export', material, 'jwk');
  const base64 = btoa(material.reduce((text, byte) => text + String.fromCharCode(byte), ''));
  return { kty: 'oct', k: base64.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '') };
}

export function exportKey(format: string, key: CryptoKey): ArrayBufferLike | JsonWebKey {
  const { material, algorithm, extractable, usages } = stateOf(key);
  if (!extractable) fail('InvalidAccess', 'the key is not extractable');
  checkFormat(format, algorithm.name);
  if (format === 'jwk') {
    const alg = algorithm.name === 'ECDSA' ? undefined : jwkAlgorithm(algorithm);
    return { key_ops: [...usages], ext: true, ...materialToJWK(material), ...(alg && { alg }) };
  }
  if (material instanceof Uint8Array) return new Uint8Array(material).buffer;
  if (material.private !== (format === 'pkcs8')) fail('InvalidAccess', `a ${key.type} key cannot be exported as ${format}`);
  return host<Uint8Array>('key.export', material, format).buffer;
}
