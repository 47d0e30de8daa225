import { createHash } from 'node:crypto';

export const message = new TextEncoder().encode('message');
export const hex = (data) => Buffer.from(data).toString('hex');
export const unhex = (text) => Buffer.from(text, 'hex');
export const pattern = (length) => Buffer.from('abcdefg'.repeat(Math.ceil(length / 7))).subarray(0, length);
export const sum = (data) => createHash('md5').update(Buffer.from(data)).digest('hex');
export const sorted = (object) => Object.entries(object).sort(([a], [b]) => (a < b ? -1 : 1));
export const each = (items, run) => Promise.all(items.map(run));

/** Returns one property of the error that each function throws. */
export function failures(property, ...calls) {
  return each(calls, (call) => Promise.resolve().then(call).then(() => 'no error', (error) => error[property] ?? 'error'));
}
