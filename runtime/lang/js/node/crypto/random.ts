// Random values and constant-time comparison. They also work in a portable component.
import { equalBytes, fillRandom, webcrypto } from '../../crypto/primitives.ts';
import { codedError, isBytes, viewOf } from '../../host.ts';
import { integer, toBuffer, withCallback, withOptionalCallback } from '../internal/bytes.ts';
import { invalidType } from '../internal/errors.ts';

function binary(value: unknown, name: string): Uint8Array {
  if (!isBytes(value)) throw invalidType(name, 'an instance of ArrayBuffer, Buffer, TypedArray, or DataView');
  return viewOf(value);
}

/** Node.js accepts fractional sizes, as in randomBytes(length / 2). */
const size = (value: unknown, name: string, max?: number) => integer(typeof value === 'number' ? Math.floor(value) : value, name, 0, max);

export const randomBytes = withOptionalCallback((length: number) => toBuffer(fillRandom(new Uint8Array(size(length, 'size')))));
export const randomUUID = (): string => webcrypto.randomUUID();
export const getRandomValues = (array: Uint8Array<ArrayBuffer>) => webcrypto.getRandomValues(array);

/** The offset and the count are in elements of the array. */
export function randomFillSync(target: { BYTES_PER_ELEMENT?: number }, offset = 0, count?: number) {
  const bytes = binary(target, 'buf');
  const unit = target.BYTES_PER_ELEMENT ?? 1;
  const start = unit * size(offset, 'offset', bytes.length / unit);
  fillRandom(bytes.subarray(start, count === undefined ? undefined : start + unit * size(count, 'size', (bytes.length - start) / unit)));
  return target;
}

export const randomFill = withCallback(randomFillSync);

export const randomInt = withOptionalCallback((min: number, max?: number) => {
  if (max === undefined) [min, max] = [0, min];
  if (!Number.isSafeInteger(min)) throw invalidType('min', 'a safe integer');
  if (!Number.isSafeInteger(max)) throw invalidType('max', 'a safe integer');
  const range = integer(max - min, 'max - min', 1, 2 ** 48 - 1);
  const unbiased = 2 ** 48 - (2 ** 48 % range); // Draws at or above it would favor the low results.
  for (;;) {
    const words = webcrypto.getRandomValues(new Uint32Array(2));
    const drawn = words[0] * 2 ** 16 + (words[1] & 0xffff);
    if (drawn < unbiased) return min + (drawn % range);
  }
});

export function timingSafeEqual(first: unknown, second: unknown): boolean {
  const a = binary(first, 'buf1');
  const b = binary(second, 'buf2');
  if (a.length !== b.length) throw codedError('ERR_CRYPTO_TIMING_SAFE_EQUAL_LENGTH', 'Input buffers must have the same byte length');
  return equalBytes(a, b);
}
