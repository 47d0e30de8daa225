// KeyObject, and the many ways in which Node.js accepts a key.
import { normalize } from '../../crypto/algorithms.ts';
import { CryptoKey, createKey, materialToJWK, stateOf } from '../../crypto/key.ts';
import { equalBytes, fillRandom, keyType, publicKeyOf, type HostKey, type KeyMaterial } from '../../crypto/primitives.ts';
import { codedError, host, isBytes } from '../../host.ts';
import { integer, toBuffer, toBytes, withCallback } from '../internal/bytes.ts';
import { invalidType, notSupported } from '../internal/errors.ts';

interface KeyEncoding {
  format?: string;
  type?: string;
  cipher?: string;
  passphrase?: unknown;
}

/** A key together with the options of an operation. */
export interface KeyOptions extends KeyEncoding {
  key: unknown;
  encoding?: string;
  padding?: number;
  saltLength?: number;
  dsaEncoding?: string;
  oaepHash?: string;
  oaepLabel?: unknown;
}

const opensslCurves: Record<string, string> = { 'P-256': 'prime256v1', 'P-384': 'secp384r1', 'P-521': 'secp521r1' };

export const getCurves = (): string[] => Object.values(opensslCurves);

export function curveKind(name: unknown): string {
  const found = Object.entries(opensslCurves).find((names) => names.includes(name as string));
  if (!found) throw notSupported(`the curve ${name}`, `use one of ${getCurves().join(', ')}`);
  return found[0];
}

export const invalidValue = (name: string, value: unknown) => codedError('ERR_INVALID_ARG_VALUE', `The property '${name}' is invalid. Received ${value}`);

const materials = new WeakMap<object, KeyMaterial>();

/** Returns the material of a KeyObject or a CryptoKey. */
const materialOf = (key: unknown) => (key instanceof CryptoKey ? stateOf(key).material : materials.get(key as object));

export class KeyObject {
  readonly #material: KeyMaterial;
  readonly #asymmetric: HostKey | undefined;

  constructor(material: KeyMaterial) {
    materials.set(this, (this.#material = material));
    this.#asymmetric = material instanceof Uint8Array ? undefined : material;
  }

  static from(key: CryptoKey): KeyObject {
    return new KeyObject(stateOf(key).material);
  }

  get [Symbol.toStringTag]() {
    return 'KeyObject';
  }

  get type() {
    return keyType(this.#material);
  }

  get symmetricKeySize() {
    return this.#material instanceof Uint8Array ? this.#material.length : undefined;
  }

  get asymmetricKeyType() {
    const kind = this.#asymmetric?.kind;
    return kind && (opensslCurves[kind] ? 'ec' : kind.toLowerCase());
  }

  get asymmetricKeyDetails() {
    const key = this.#asymmetric;
    if (key?.exponent) return { modulusLength: key.bits, publicExponent: BigInt(key.exponent) };
    return key && (opensslCurves[key.kind] ? { namedCurve: opensslCurves[key.kind] } : {});
  }

  export({ format, type, cipher, passphrase }: KeyEncoding = {}) {
    const material = this.#material;
    if (format === 'jwk') {
      if (passphrase !== undefined) throw invalidValue('options.format', 'jwk, which cannot be encrypted');
      return materialToJWK(material);
    }
    if (material instanceof Uint8Array) {
      if (format !== undefined && format !== 'buffer') throw invalidValue('options.format', format);
      return toBuffer(new Uint8Array(material));
    }
    if (format !== 'pem' && format !== 'der') throw invalidValue('options.format', format);
    if (passphrase !== undefined && !cipher) throw invalidValue('options.cipher', cipher);
    const encryption = cipher ? [cipher.toLowerCase(), toBytes(passphrase, 'passphrase')] : [];
    const encoded = host<string | Uint8Array>('key.export', material, derType(type), format === 'pem', ...encryption);
    return typeof encoded === 'string' ? encoded : toBuffer(encoded);
  }

  equals(other: KeyObject): boolean {
    if (!(other instanceof KeyObject)) throw invalidType('otherKeyObject', 'an instance of KeyObject');
    if (this.#material instanceof Uint8Array && other.#material instanceof Uint8Array) return equalBytes(this.#material, other.#material);
    return this.#asymmetric?.der === other.#asymmetric?.der;
  }

  toCryptoKey(algorithm: unknown, extractable: boolean, usages: KeyUsage[]): CryptoKey {
    return createKey(this.#material, normalize(algorithm), extractable, usages);
  }
}

function derType(type = ''): string {
  if (!['pkcs1', 'pkcs8', 'sec1', 'spki'].includes(type)) throw invalidValue('options.type', type);
  return type;
}

function wrongType(material: KeyMaterial, expected: string): Error {
  return codedError('ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE', `Invalid key object type ${keyType(material)}, expected ${expected}.`);
}

/** Returns the bytes of a secret key, which later changes to the argument do not affect. */
export function secretBytes(key: unknown, encoding?: string): Uint8Array {
  const material = materialOf(key) ?? new Uint8Array(toBytes(key, 'key', encoding));
  if (material instanceof Uint8Array) return material;
  throw wrongType(material, 'secret');
}

export function keyOptions(input: unknown): KeyOptions {
  return typeof input !== 'object' || input === null || isBytes(input) || materialOf(input) ? { key: input } : (input as KeyOptions);
}

function parseKey({ key, format = 'pem', type, encoding, passphrase }: KeyOptions): HostKey {
  if (format === 'jwk') return host('key.import', format, key as JsonWebKey);
  if (format !== 'pem' && format !== 'der') throw invalidValue('options.format', format);
  const secret = passphrase == null ? null : toBytes(passphrase, 'passphrase', encoding);
  return host('key.import', format === 'der' ? derType(type) : format, toBytes(key, 'key', encoding), secret);
}

/** Returns a public or a private key. */
export function asymmetricKey(input: unknown): HostKey {
  const options = keyOptions(input);
  const material = materialOf(options.key) ?? parseKey(options);
  if (material instanceof Uint8Array) throw wrongType(material, 'private or public');
  return material;
}

export function privateKey(input: unknown): HostKey {
  const key = asymmetricKey(input);
  if (!key.private) throw wrongType(key, 'private');
  return key;
}

export const createSecretKey = (key: unknown, encoding?: string) => new KeyObject(secretBytes(key, encoding));
export const createPrivateKey = (key: unknown) => new KeyObject(privateKey(key));
export const createPublicKey = (key: unknown) => new KeyObject(publicKeyOf(asymmetricKey(key)));

export function generateKeySync(type: string, { length }: { length: number }): KeyObject {
  if (type !== 'aes' && type !== 'hmac') throw invalidValue('type', type);
  if (type === 'aes' && ![128, 192, 256].includes(length)) throw invalidValue('options.length', length);
  return new KeyObject(fillRandom(new Uint8Array(integer(length, 'options.length', 8) >> 3)));
}

interface PairOptions {
  modulusLength?: number;
  publicExponent?: number;
  namedCurve?: string;
  paramEncoding?: string;
  publicKeyEncoding?: KeyEncoding;
  privateKeyEncoding?: KeyEncoding;
}

export function generateKeyPairSync(type: string, options: PairOptions = {}) {
  const kind = type === 'ec' ? curveKind(options.namedCurve) : { rsa: 'RSA', ed25519: 'Ed25519', x25519: 'X25519' }[type];
  if (!kind) throw notSupported(`the key type ${type}`, 'use rsa, ec, ed25519 or x25519');
  if (options.paramEncoding === 'explicit') throw notSupported('paramEncoding "explicit"');
  const bits = type === 'rsa' ? integer(options.modulusLength, 'options.modulusLength') : null;
  const key = host<HostKey>('key.generate', kind, bits, options.publicExponent ?? 65537);
  const result = (half: HostKey, encoding?: KeyEncoding) => (encoding ? new KeyObject(half).export(encoding) : new KeyObject(half));
  return { publicKey: result(publicKeyOf(key), options.publicKeyEncoding), privateKey: result(key, options.privateKeyEncoding) };
}

export function generateKeyPair(...args: unknown[]): void {
  const callback = args.pop();
  if (typeof callback !== 'function') throw invalidType('callback', 'of type function');
  withCallback(generateKeyPairSync)(...args, (error: unknown, pair?: ReturnType<typeof generateKeyPairSync>) => {
    callback(error, pair?.publicKey, pair?.privateKey);
  });
}

Object.defineProperty(generateKeyPair, Symbol.for('nodejs.util.promisify.custom'), {
  value: async (type: string, options?: PairOptions) => generateKeyPairSync(type, options),
});
