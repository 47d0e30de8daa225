// The bcrypt function, on the host.
import { host } from '../host.ts';

const keyBytes = 72;

/** Returns the 23 bytes of the hash. The key includes the terminating zero, if its version has one. */
export function bcrypt(key: ArrayLike<number>, salt: ArrayLike<number>, cost: number): Uint8Array {
  // bcrypt repeats the key until it has 72 bytes, so the zero that the host appends to this one is never used.
  const repeated = new Uint8Array(keyBytes);
  for (let i = 0; i < keyBytes && key.length > 0; i++) repeated[i] = key[i % key.length];
  return host<Uint8Array>('kdf.bcrypt', repeated, Uint8Array.from(salt), cost);
}
