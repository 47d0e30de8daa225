// Replaces the key expansion of bcryptjs (builder/source/passwords.go).
//perigee:provides perigeeBcrypt
import { hasHost } from '../host.ts';
import { define } from '../web/define.ts';
import { bcrypt } from './bcrypt-hash.ts';

define(globalThis, { perigeeBcrypt: crypt });

/** Returns undefined if bcryptjs has to compute the hash itself, or to reject the arguments with its own message. */
function crypt(
  key: number[], salt: number[], cost: number, callback?: (error: unknown, hash?: number[]) => void, progress?: (share: number) => void,
): number[] | undefined {
  const isValid = Number.isInteger(cost) && cost >= 4 && cost <= 31 && salt.length === 16;
  if (!hasHost || !isValid) return undefined;
  progress?.(0);
  let hash: number[];
  try {
    hash = [...bcrypt(key, salt, cost)];
  } catch (error) {
    if (!callback) throw error;
    queueMicrotask(() => callback(error));
    return [];
  }
  if (callback) {
    setTimeout(() => {
      progress?.(1);
      callback(null, hash);
    });
  }
  return hash;
}
