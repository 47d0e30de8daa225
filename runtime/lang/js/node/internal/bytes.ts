// Argument handling for the Node.js modules that work on bytes.
import { Buffer } from 'node:buffer';
import { codedError, isBytes, viewOf } from '../../host.ts';
import { invalidType } from './errors.ts';

export type Callback<T> = (error: Error | null, result?: T) => void;

export function toBytes(value: unknown, name: string, encoding?: string): Uint8Array {
  if (isBytes(value)) return viewOf(value);
  if (typeof value !== 'string') throw invalidType(name, 'of type string or an instance of Buffer, TypedArray, DataView or ArrayBuffer');
  return encoding && Buffer.isEncoding(encoding) ? Buffer.from(value, encoding) : new TextEncoder().encode(value);
}

/** Wraps bytes without copying them. */
export const toBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);

/** Returns a string if an encoding is given, and otherwise a Buffer. */
export function encode(bytes: Uint8Array, encoding?: string): Buffer | string {
  if (encoding === 'hex') return bytes.toHex();
  if (encoding === 'base64') return bytes.toBase64();
  return encoding && Buffer.isEncoding(encoding) ? toBuffer(bytes).toString(encoding) : toBuffer(bytes);
}

export function integer(value: unknown, name: string, min = 0, max = 2 ** 31 - 1): number {
  if (typeof value !== 'number') throw invalidType(name, 'of type number');
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw codedError('ERR_OUT_OF_RANGE', `The value of "${name}" is out of range. It must be an integer >= ${min} && <= ${max}. Received ${value}`);
}

type Later = (...args: unknown[]) => void;

/** Stands for a task of Node.js: the tick of a job follows the caller's ticks and jobs, and its own ticks precede its jobs. */
function callLater(callback: Later, ...args: unknown[]): void {
  queueMicrotask(() => process.nextTick(callback, ...args));
}

/** Returns the variant of a function that takes a callback as its last argument. As in Node.js, invalid arguments throw. */
export function withCallback(run: (...args: never[]) => unknown): (...args: unknown[]) => void {
  return (...args) => {
    const callback = args.pop();
    if (typeof callback !== 'function') throw invalidType('callback', 'of type function');
    try {
      const result = run(...(args as never[]));
      callLater(callback as Later, null, result);
    } catch (error) {
      if (/^ERR_(INVALID_ARG|OUT_OF_RANGE|CRYPTO_INVALID)/.test((error as { code: string }).code)) throw error;
      callLater(callback as Later, error);
    }
  };
}

/** Like withCallback, but the function is synchronous if it gets no callback. */
export function withOptionalCallback(run: (...args: never[]) => unknown): (...args: unknown[]) => unknown {
  return (...args) => (typeof args.at(-1) === 'function' ? withCallback(run)(...args) : run(...(args as never[])));
}
