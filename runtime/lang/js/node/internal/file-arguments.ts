// The argument checks of node:fs.
import { Buffer } from 'node:buffer';
import { abortError, codedError, invalidType } from './errors.ts';

export type Path = string | URL | Uint8Array;

export interface Options {
  bigint?: boolean;
  encoding?: BufferEncoding | 'buffer' | null;
  flag?: string | number;
  force?: boolean;
  recursive?: boolean;
  signal?: AbortSignal;
  throwIfNoEntry?: boolean;
  withFileTypes?: boolean;
}

const invalidValue = (name: string, problem: string): Error => codedError('ERR_INVALID_ARG_VALUE', `The argument '${name}' ${problem}`, TypeError);

export function toPath(path: Path, name = 'path'): string {
  let text: string;
  if (typeof path === 'string') text = path;
  else if (path instanceof Uint8Array) text = Buffer.from(path).toString();
  else if (!(path instanceof URL)) throw invalidType(name, 'of type string or an instance of Buffer or URL');
  else if (path.protocol !== 'file:') throw codedError('ERR_INVALID_URL_SCHEME', 'The URL must be of scheme file', TypeError);
  else if (path.hostname) throw codedError('ERR_INVALID_FILE_URL_HOST', 'File URL host must be "localhost" or empty on linux', TypeError);
  else if (/%2f/i.test(path.pathname)) throw codedError('ERR_INVALID_FILE_URL_PATH', 'File URL path must not include encoded / characters', TypeError);
  else text = decodeURIComponent(path.pathname);
  if (text.includes('\0')) throw invalidValue(name, 'must be a string, Uint8Array, or URL without null bytes');
  return text;
}

/** Accepts an object or the name of an encoding. */
export function toOptions<T extends Options>(value?: T | BufferEncoding | null): T {
  if (value === undefined || value === null || typeof value === 'function') return {} as T;
  if (typeof value !== 'string' && typeof value !== 'object') throw invalidType('options', 'one of type string or object');
  const options = typeof value === 'string' ? ({ encoding: value } as T) : value;
  const { encoding } = options;
  if (encoding && encoding !== 'buffer' && !Buffer.isEncoding(encoding)) throw invalidValue('encoding', `is invalid encoding. Received '${encoding}'`);
  return options;
}

export function checkAborted({ signal }: Options): void {
  if (signal?.aborted) throw abortError(signal);
}

export function toBoolean(value: unknown, name: string): boolean {
  if (value !== undefined && typeof value !== 'boolean') throw invalidType(`options.${name}`, 'of type boolean');
  return value === true;
}

export function toContent(data: unknown, { encoding }: Options): Uint8Array {
  if (ArrayBuffer.isView(data)) return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
  if (typeof data !== 'string') throw invalidType('data', 'of type string or an instance of Buffer, TypedArray, or DataView');
  return Buffer.from(data, (encoding || 'utf8') as BufferEncoding);
}

export function encodeName(name: string, { encoding }: Options): string | Buffer {
  if (!encoding) return name;
  return encoding === 'buffer' ? Buffer.from(name) : Buffer.from(name).toString(encoding);
}
