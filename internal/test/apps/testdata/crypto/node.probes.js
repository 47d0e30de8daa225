import crypto from 'node:crypto';
import { Readable } from 'node:stream';
import { promisify, types } from 'node:util';
import jwt from 'jsonwebtoken';
import { keys } from './fixtures.js';
import { each, failures, hex, message, pattern, sorted, sum, unhex } from './helpers.js';

const hashes = ['md5', 'SHA1', 'sha224', 'RSA-SHA256', 'sha-384', 'sha512', 'sha512-256', 'sha3-256'];
const startupHash = crypto.createHash('sha256').update(pattern(100_000)).update('tail');
const ciphers = [['aes-256-cbc', 16], ['aes-256-ecb', 0], ['AES-256-CTR', 16], ['aes-256-gcm', 12], ['aes-256-gcm', 16], ['chacha20-poly1305', 12]];
const cbc = ['aes-128-cbc', pattern(16), pattern(16)];
const gcm = ['aes-128-gcm', pattern(16), pattern(12)];
const inParts = (data) => [[0, 5], [5, 16], [16, 16], [16, 81], [81]].map((range) => data.subarray(...range));

export default {
  hashes: () => hashes.map((name) => crypto.createHash(name).update('é').update('6869', 'hex').update(pattern(20_000)).update('é', 'latin1').digest('base64url')),
  HMAC: () => hashes.map((name) => ['', 'key', pattern(200)].map((key) => crypto.createHmac(name, key).update('a').update(pattern(20_000)).digest('hex'))),
  'a hash from startup': () => [startupHash.copy().update('x').digest('hex'), startupHash.digest()],
  'a reused input buffer'() {
    const data = pattern(5);
    return [crypto.createHash('md5').update(data).update(data.fill(0)).digest('hex'), crypto.hash('sha1', data)];
  },
  async streams() {
    const piped = await Readable.from(['a', 'b']).pipe(crypto.createCipheriv(...cbc)).pipe(crypto.createHash('sha1')).toArray();
    return [piped, crypto.createHash('md5').setEncoding('hex').end('a').read(), crypto.createSign('sha256').end('a').sign(keys.RSA.pem, 'base64')];
  },
  'key derivation': async () => [
    await promisify(crypto.pbkdf2)('password', 'salt', 1000, 70, 'sha512'),
    await promisify(crypto.scrypt)('password', 'salt', 64),
    crypto.scryptSync('', '', 20, { N: 16384, r: 16, p: 2, maxmem: 64 << 20 }),
    crypto.hkdfSync('sha256', crypto.createSecretKey(message), '', 'info', 42),
  ].map(hex),
  ciphers: () => ciphers.map(([name, ivLength]) => {
    const [cipher, decipher] = [crypto.createCipheriv, crypto.createDecipheriv].map((create) => create(name, pattern(32), ivLength ? pattern(ivLength) : null));
    const authenticated = /gcm|poly/.test(name);
    if (authenticated) cipher.setAAD(message);
    const parts = [...inParts(Buffer.from('é€'.repeat(30))).map((part) => cipher.update(part, undefined, 'base64')), cipher.final('base64')];
    if (authenticated) decipher.setAAD(message).setAuthTag(cipher.getAuthTag());
    const plain = inParts(Buffer.from(parts.join(''), 'base64')).map((part) => decipher.update(part, undefined, 'utf8'));
    return [parts, plain.join('') + decipher.final('utf8'), authenticated && hex(cipher.getAuthTag())];
  }),
  'no padding': () => hex(crypto.createDecipheriv(...cbc).setAutoPadding(false).update(pattern(32))),
  'key objects': () => Object.values(keys).map(({ pem, encrypted }) => {
    const key = crypto.createPrivateKey(`\n${pem.replaceAll('\n', '\r\n')}`);
    const own = key.export({ type: 'pkcs8', format: 'pem', cipher: 'aes-128-cbc', passphrase: 'secret' });
    const traditional = key.export({ type: { rsa: 'pkcs1', ec: 'sec1' }[key.asymmetricKeyType] ?? 'pkcs8', format: 'pem' });
    return [
      key.type, key.asymmetricKeyType, types.isKeyObject(key), String(sorted(key.asymmetricKeyDetails)), sum(traditional),
      sum(crypto.createPublicKey(pem).export({ type: 'spki', format: 'pem' })),
      [own, encrypted, traditional].map((text) => crypto.createPrivateKey({ key: text, passphrase: 'secret' }).equals(key)),
    ];
  }),
  signatures: () => ['RSA', 'P-256', 'P-521', 'Ed25519'].map((kind) => {
    const { pem, signature } = keys[kind];
    return [unhex(signature), crypto.sign(null, message, pem), pattern(64)].map((candidate) => crypto.verify(null, message, pem, candidate));
  }),
  'PSS salt lengths': () => [undefined, -1, 20, 21].map((saltLength) => {
    const key = { key: keys.RSA.pem, padding: crypto.constants.RSA_PKCS1_PSS_PADDING, saltLength };
    return crypto.createVerify('sha256').update(message).verify(key, keys.RSA.pss, 'hex');
  }),
  'RSA encryption'() {
    const key = keys.RSA.pem;
    const signed = crypto.privateEncrypt(key, message);
    return [signed, crypto.publicDecrypt(key, signed), crypto.privateDecrypt(key, crypto.publicEncrypt(key, message))].map(sum);
  },
  'key agreement'() {
    const [a, b] = ['a', 'b'].map((fill) => crypto.createECDH('prime256v1').setPrivateKey(Buffer.alloc(32, fill)));
    const pair = { privateKey: crypto.createPrivateKey(keys.X25519.pem), publicKey: crypto.createPublicKey({ key: keys.X25519.peer, format: 'jwk' }) };
    return [a.getPublicKey('hex', 'compressed'), a.computeSecret(b.getPublicKey(null, 'compressed'), null, 'hex'), hex(crypto.diffieHellman(pair))];
  },
  async generateKeyPair() {
    const pair = await promisify(crypto.generateKeyPair)('ec', { namedCurve: 'P-256', publicKeyEncoding: { type: 'spki', format: 'pem' } });
    return crypto.verify('sha1', message, pair.publicKey, crypto.sign('sha1', message, pair.privateKey));
  },
  async timingSafeEqual() {
    const [right, wrong] = await each(['right', 'wrong'], (text) => crypto.subtle.digest('SHA-256', Buffer.from(text)));
    const pairs = [[right, wrong], [right, right.slice(0)], [new DataView(right), new DataView(wrong)], [Float64Array.of(0.1), Float64Array.of(0.2)]];
    return pairs.map((pair) => crypto.timingSafeEqual(...pair));
  },
  async random() {
    const seen = (draw) => [...new Set(Array.from({ length: 200 }, draw))].sort();
    const filled = [...crypto.randomFillSync(new BigUint64Array(4), 1, 2)].map(Boolean);
    const bytes = await promisify(crypto.randomBytes)(70_000);
    return [seen(() => crypto.randomInt(2 ** 40) % 2), seen(() => crypto.randomInt(-1, 2)), filled, bytes.subarray(-16).some(Boolean)];
  },
  jsonwebtoken: () => [['HS256', 'secret'], ['RS256', keys.RSA.pem], ['PS384', keys.RSA.pem], ['ES256', keys['P-256'].pem]].map(([algorithm, key]) =>
    jwt.verify(jwt.sign({ sub: 'u1' }, key, { algorithm, noTimestamp: true }), key),
  ),
  errors: () => failures(
    'code',
    () => crypto.createPrivateKey('not a key'),
    () => crypto.timingSafeEqual('a', 'a'),
    () => crypto.timingSafeEqual(pattern(1), pattern(2)),
    () => crypto.randomInt(5, 5),
    () => crypto.createHash('sha1').update(1),
    () => crypto.createHmac('sha1', undefined),
    () => crypto.createHmac('sha1', crypto.createPublicKey(keys.RSA.pem)),
    () => crypto.pbkdf2Sync('a', 'b', 0, 1, 'sha1'),
    () => crypto.scryptSync('a', 'b', 1, { N: 3 }),
    () => crypto.scryptSync('a', 'b', 1, { N: 2 ** 30 }),
    () => crypto.createCipheriv('aes-256-cbc', pattern(16), pattern(16)),
    () => crypto.createCipheriv('aes-128-cbc', pattern(16), pattern(12)),
    () => crypto.createCipheriv(...gcm).getAuthTag(),
    () => crypto.createDecipheriv(...gcm, { authTagLength: 16 }).setAuthTag(pattern(4)),
  ),
  'failed authentication': () => failures('name', () => crypto.createDecipheriv(...gcm).final(), () => crypto.createDecipheriv(...gcm).setAuthTag(pattern(16)).final()),
};

export const unsupported = {
  secp256k1: [() => crypto.createECDH('secp256k1'), /secp256k1 is not supported/],
  'triple DES': [() => crypto.createCipheriv('des-ede3-cbc', pattern(24), pattern(8)), /des-ede3-cbc is not supported/],
};
