// Writes fixtures.js with data that OpenSSL and zlib produced, for the probes to verify, decrypt and decompress.
import crypto from 'node:crypto';
import { writeFileSync } from 'node:fs';
import zlib from 'node:zlib';

const message = Buffer.from('message');
const kinds = { RSA: 'rsa', 'P-256': 'ec', 'P-384': 'ec', 'P-521': 'ec', Ed25519: 'ed25519', X25519: 'x25519' };
const keys = {};
for (const [kind, type] of Object.entries(kinds)) {
  const generate = () => crypto.generateKeyPairSync(type, { modulusLength: 2048, namedCurve: kind });
  const { privateKey: key, publicKey } = generate();
  const sign = (options) => type !== 'x25519' && crypto.sign(type === 'ed25519' ? null : 'sha256', message, { key, ...options }).toString('hex');
  keys[kind] = {
    pem: key.export({ type: 'pkcs8', format: 'pem' }),
    encrypted: key.export({ type: 'pkcs8', format: 'pem', cipher: 'aes-256-cbc', passphrase: 'secret' }),
    pkcs8: key.export({ type: 'pkcs8', format: 'der' }).toString('hex'),
    spki: publicKey.export({ type: 'spki', format: 'der' }).toString('hex'),
    peer: generate().publicKey.export({ format: 'jwk' }),
    signature: sign({}),
    p1363: sign({ dsaEncoding: 'ieee-p1363' }),
    pss: sign({ padding: crypto.constants.RSA_PKCS1_PSS_PADDING, saltLength: 20 }),
    oaep: type === 'rsa' && crypto.publicEncrypt({ key, oaepHash: 'sha256', oaepLabel: message }, message).toString('hex'),
  };
}

const text = Array.from({ length: 2000 }, (_, i) => i).join().repeat(30);
const compressed = Object.fromEntries(['gzip', 'deflate', 'deflateRaw', 'brotliCompress'].map((name) => [name, zlib[`${name}Sync`](text).toString('base64')]));
compressed.dictionary = zlib.deflateSync('message message', { dictionary: message }).toString('base64');

writeFileSync('fixtures.js', `export const { keys, compressed } = ${JSON.stringify({ keys, compressed })};\n`);
