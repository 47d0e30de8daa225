import * as jose from 'jose';
import { keys } from './fixtures.js';
import { each, failures, hex, message, pattern, sorted, sum, unhex } from './helpers.js';

const { subtle } = crypto;
const hash = 'SHA-256';
const hashes = ['SHA-1', 'sha-256', { name: 'SHA-384' }, 'SHA-512'];
const secret = (algorithm, usages, size = 32) => subtle.importKey('raw', pattern(size), algorithm, !/KDF/.test(algorithm), usages);
const load = (format, kind, name, usages) => subtle.importKey(format, unhex(keys[kind][format]), { name, hash, namedCurve: kind }, true, usages);
const describe = (key) => [String(key), key instanceof CryptoKey, key.type, key.extractable, key.usages.toSorted(), sorted(key.algorithm)];
const signers = [['RSA', 'RSASSA-PKCS1-v1_5'], ['RSA', 'RSA-PSS'], ['P-256', 'ECDSA'], ['P-384', 'ECDSA'], ['P-521', 'ECDSA'], ['Ed25519', 'Ed25519']];
const startupKeys = [await secret({ name: 'HMAC', hash }, ['sign']), await load('pkcs8', 'Ed25519', 'Ed25519', ['sign'])];

async function roundTrip(params) {
  const key = await secret(params.name, ['encrypt', 'decrypt'], params.keySize);
  return each([0, 16, 70_001], async (size) => {
    const sealed = await subtle.encrypt(params, key, pattern(size));
    return [sum(sealed), sum(await subtle.decrypt(params, key, sealed))];
  });
}

export default {
  digest: () => each(hashes, async (name) => hex(await subtle.digest(name, new DataView(message.buffer, 1, 3)))),
  'digest of large inputs': () => each([0, 65_490, 65_500, 65_507, 65_536, 131_040, 4_000_000], async (n) => hex(await subtle.digest(hash, pattern(n)))),
  'keys from startup': () => each(startupKeys, async (key) => hex(await subtle.sign(key.algorithm, key, message))),
  HMAC: () => each(hashes, async (name) => {
    const key = await secret({ name: 'hmac', hash: name }, ['sign', 'verify'], 100);
    const mac = await subtle.sign('HMAC', key, message);
    const checks = await each([mac, mac.slice(0, 8), pattern(0)], (candidate) => subtle.verify('HMAC', key, candidate, message));
    return [hex(mac), checks, describe(key), sorted(await subtle.exportKey('jwk', key))];
  }),
  'AES-GCM': () => each([[12, 128], [16, 96], [40, 32]], ([n, tagLength]) => roundTrip({ name: 'AES-GCM', iv: pattern(n), tagLength, additionalData: message })),
  'AES-CBC': () => each([16, 24, 32], (keySize) => roundTrip({ name: 'AES-CBC', iv: pattern(16), keySize })),
  'AES-CTR with a counter that wraps': () => each([13, 64, 128], (length) => roundTrip({ name: 'AES-CTR', counter: Buffer.alloc(16, 255), length })),
  'wrapKey and unwrapKey': () => each(['AES-KW', 'AES-GCM'], async (name) => {
    const [wrapper, key, params] = [await secret(name, ['wrapKey', 'unwrapKey']), await secret('AES-CBC', ['encrypt'], 24), { name, iv: pattern(12) }];
    const back = await subtle.unwrapKey('jwk', await subtle.wrapKey('jwk', key, wrapper, params), wrapper, params, 'AES-CBC', true, ['encrypt']);
    return [hex(await subtle.wrapKey('raw', key, wrapper, params)), hex(await subtle.exportKey('raw', back))];
  }),
  'PBKDF2 and HKDF': () => each(['PBKDF2', 'HKDF'], async (name) => {
    const [key, params] = [await secret(name, ['deriveBits', 'deriveKey']), { name, hash, salt: message, info: message, iterations: 1000 }];
    const derived = await subtle.deriveKey(params, key, { name: 'HMAC', hash: 'SHA-512' }, true, ['sign']);
    return [hex(await subtle.deriveBits(params, key, 520)), hex(await subtle.exportKey('raw', derived))];
  }),
  signatures: () => each(signers, async ([kind, name]) => {
    const params = { name, hash, saltLength: 20 };
    const [privateKey, publicKey] = [await load('pkcs8', kind, name, ['sign']), await load('spki', kind, name, ['verify'])];
    const signatures = [await subtle.sign(params, privateKey, message), unhex(keys[kind][name === 'RSA-PSS' ? 'pss' : 'p1363']), pattern(64), pattern(0)];
    return each(signatures, (signature) => each([message, pattern(7)], (data) => subtle.verify(params, publicKey, signature, data)));
  }),
  'key formats': () => each(signers, ([kind, name]) => each([['pkcs8', 'sign'], ['spki', 'verify']], async ([format, usage]) => {
    const key = await load(format, kind, name, [usage]);
    const jwk = await subtle.exportKey('jwk', key);
    if (kind === 'Ed25519') delete jwk.alg; // It differs between versions of Node.js.
    return [describe(key), sorted(jwk), sum(await subtle.exportKey(format, await subtle.importKey('jwk', jwk, key.algorithm, true, [usage])))];
  })),
  async 'RSA-OAEP'() {
    const params = { name: 'RSA-OAEP', label: message };
    const own = await subtle.encrypt(params, await load('spki', 'RSA', params.name, ['encrypt']), message);
    return each([own, unhex(keys.RSA.oaep)], async (data) => hex(await subtle.decrypt(params, await load('pkcs8', 'RSA', params.name, ['decrypt']), data)));
  },
  'ECDH and X25519': () => each([['P-256', 'ECDH'], ['P-521', 'ECDH'], ['X25519', 'X25519']], async ([kind, name]) => {
    const key = await load('pkcs8', kind, name, ['deriveBits']);
    const raw = await subtle.exportKey('raw', await subtle.importKey('jwk', keys[kind].peer, key.algorithm, true, []));
    const peer = await subtle.importKey('raw', raw, key.algorithm, true, []);
    return [hex(raw), await each([null, 128], async (bits) => hex(await subtle.deriveBits({ name, public: peer }, key, bits)))];
  }),
  generateKey: () => each(['HMAC', 'RSA-PSS', 'ECDSA', 'Ed25519'], async (name) => {
    const params = { name, hash, namedCurve: 'P-384', modulusLength: 1024, publicExponent: Uint8Array.of(1, 0, 1) };
    const key = await subtle.generateKey(params, false, ['sign', 'verify']);
    return [describe(key.privateKey ?? key), describe(key.publicKey ?? key)];
  }),
  async errors() {
    const [gcm, iv] = [await secret('AES-GCM', ['decrypt']), pattern(16)];
    const jwk = (members) => () => subtle.importKey('jwk', { kty: 'oct', k: 'YWJj', ...members }, { name: 'HMAC', hash }, true, ['sign']);
    return failures(
      'name',
      () => subtle.digest('SHA-2', message),
      () => subtle.digest(hash, 'text'),
      () => subtle.encrypt({ name: 'AES-GCM', iv }, gcm, message),
      () => subtle.decrypt({ name: 'AES-CBC', iv }, gcm, iv),
      () => subtle.decrypt({ name: 'AES-GCM', iv }, {}, iv),
      ...[[40, 128], [40, 32], [3, 64], [40, 8]].map(([n, tagLength]) => () => subtle.decrypt({ name: 'AES-GCM', iv, tagLength }, gcm, pattern(n))),
      async () => subtle.decrypt({ name: 'AES-CBC', iv }, await secret('AES-CBC', ['decrypt']), iv),
      async () => subtle.encrypt({ name: 'AES-CTR', counter: iv, length: 1 }, await secret('AES-CTR', ['encrypt']), pattern(33)),
      async () => subtle.unwrapKey('raw', pattern(24), await secret('AES-KW', ['unwrapKey']), 'AES-KW', 'AES-CBC', true, ['encrypt']),
      () => secret('AES-GCM', ['encrypt'], 17),
      () => secret('AES-GCM', ['sign']),
      () => secret('AES-GCM', []),
      () => secret({ name: 'HMAC', hash }, ['sign'], 0),
      () => load('spki', 'P-256', 'RSA-PSS', ['verify']),
      () => subtle.importKey('pkcs8', message, 'Ed25519', true, ['sign']),
      () => subtle.importKey('jwk', { ...keys['P-256'].peer, y: keys['P-256'].peer.x }, { name: 'ECDH', namedCurve: 'P-256' }, true, []),
      ...[{}, { alg: 'HS512' }, { use: 'enc' }, { key_ops: ['verify'] }, { ext: false }].map(jwk),
    );
  },
  jose: () => each(['RSA-OAEP-256', 'ECDH-ES+A256KW'], async (alg) => {
    const { publicKey, privateKey } = await jose.generateKeyPair(alg);
    const token = await new jose.EncryptJWT({ sub: 'u1' }).setProtectedHeader({ alg, enc: 'A128CBC-HS256' }).encrypt(publicKey);
    return (await jose.jwtDecrypt(token, privateKey)).payload;
  }),
};

export const unsupported = {
  'RSA-PSS without a salt': [async () => subtle.sign({ name: 'RSA-PSS', saltLength: 0 }, await load('pkcs8', 'RSA', 'RSA-PSS', ['sign']), message), /salt length of 0/],
};
