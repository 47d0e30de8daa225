// The named exports of node:crypto.
import '../../crypto/install.ts';
import { webcrypto } from '../../crypto/primitives.ts';
import { withCallback } from '../internal/bytes.ts';
import { unsupported } from '../internal/errors.ts';
import { hkdfSync, pbkdf2Sync, scryptSync } from './hash.ts';
import { generateKeySync } from './keys.ts';

export * from './cipher.ts';
export * from './public-key.ts';
export * from './random.ts';
export { randomBytes as pseudoRandomBytes } from './random.ts';
export { Hash, Hmac, createHash, createHmac, getHashes, hash } from './hash.ts';
export { KeyObject, createPrivateKey, createPublicKey, createSecretKey, generateKeyPair, generateKeyPairSync, getCurves } from './keys.ts';
export { generateKeySync, hkdfSync, pbkdf2Sync, scryptSync, webcrypto };

export const { subtle } = webcrypto;
export const generateKey = withCallback(generateKeySync);
export const hkdf = withCallback(hkdfSync);
export const pbkdf2 = withCallback(pbkdf2Sync);
export const scrypt = withCallback(scryptSync);
export const getFips = (): number => 0;

export const {
  Certificate, DiffieHellman, X509Certificate, checkPrime, checkPrimeSync, createDiffieHellman, createDiffieHellmanGroup,
  generatePrime, generatePrimeSync, getCipherInfo, getDiffieHellman, setEngine, setFips,
} = unsupported('crypto', [
  'Certificate', 'DiffieHellman', 'X509Certificate', 'checkPrime', 'checkPrimeSync', 'createDiffieHellman', 'createDiffieHellmanGroup',
  'generatePrime', 'generatePrimeSync', 'getCipherInfo', 'getDiffieHellman', 'setEngine', 'setFips',
]);
