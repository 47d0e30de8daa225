// Replaces the computation of scrypt in @noble/hashes (builder/source/passwords.go).
//perigee:provides perigeeScrypt
import { hasHost, host } from '../host.ts';
import { define } from '../web/define.ts';
import { encoder } from '../web/source.ts';

interface Options {
  N: number;
  r: number;
  p: number;
  dkLen?: number;
  maxmem?: number;
  asyncTick?: number;
  onProgress?: (share: number) => void;
}

define(globalThis, { perigeeScrypt: scrypt });

/** Returns undefined if the package has to compute the key itself, or to reject the arguments with its own message. */
function scrypt(password: unknown, salt: unknown, options: Options): Uint8Array | undefined {
  const { N, r, p, dkLen, maxmem, asyncTick, onProgress } = { dkLen: 32, maxmem: 2 ** 30, asyncTick: 10, ...options };
  const inputs = [password, salt].map((input) => (typeof input === 'string' ? encoder.encode(input) : input));
  if (!hasHost || !inputs.every((input) => input instanceof Uint8Array)) return undefined;
  if (![N, r, p, dkLen, maxmem, asyncTick].every((n) => Number.isSafeInteger(n) && n >= 0) || dkLen === 0) return undefined;
  if (128 * r * (N + p + 1) > maxmem || (onProgress !== undefined && typeof onProgress !== 'function')) return undefined;
  let key: Uint8Array;
  try {
    key = host<Uint8Array>('kdf.scrypt', inputs[0], inputs[1], N, r, p, dkLen);
  } catch {
    return undefined;
  }
  onProgress?.(1);
  return key;
}
