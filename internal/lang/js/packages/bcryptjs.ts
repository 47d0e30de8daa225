// Replaces the key expansion of bcryptjs (internal/builder/source/passwords.go).
import { hasHost } from '../host.ts';
import { bcrypt } from './bcrypt-hash.ts';

/** Returns undefined if bcryptjs has to compute the hash itself. */
export function crypt(
  key: number[], salt: number[], cost: number, callback?: (error: unknown, hash?: number[]) => void, progress?: (share: number) => void,
): number[] | undefined {
  if (!hasHost || !Number.isInteger(cost)) return undefined;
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
