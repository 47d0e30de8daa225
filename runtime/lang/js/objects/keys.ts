// The keys and values of a Durable Object, as ctx.storage.kv offers them. The host operations are in storage/objectdb.
import { prepare, prepareValue } from '../host.ts';
import { decode, encode, plainMark } from '../platform/clone.ts';

export interface ListOptions {
  start?: string;
  startAfter?: string;
  end?: string;
  prefix?: string;
  reverse?: boolean;
  limit?: number;
}

/** Returns the value of a key, or undefined. */
export const getOne = prepareValue('storage.get', plainMark, decode);
const hostGet = prepare<string | null>('storage.get');
const hostPut = prepare('storage.put', false);
const hostDelete = prepare<boolean>('storage.delete');
const hostList = prepare<string>('storage.list');
const asStored = { instances: true };

function line(key: string, value: unknown): string {
  return `${JSON.stringify(key)}\n${encode(value, asStored)}\n`;
}

/** Returns the values of those keys that have one, in the order of the keys. */
export function getMany(keys: unknown[]): Map<string, unknown> {
  const values = new Map<string, unknown>();
  for (const key of keys.map(String).toSorted()) {
    const text = hostGet(key);
    if (text !== null) values.set(key, decode(text));
  }
  return values;
}

/** Stores all entries whose value is not undefined, or none. */
export function putMany(entries: object): void {
  let lines = '';
  for (const [key, value] of Object.entries(entries)) if (value !== undefined) lines += line(key, value);
  if (lines) hostPut(lines);
}

const optionalText = (value: unknown) => (value === undefined ? undefined : String(value));

export class SyncKvStorage {
  get(key: string): unknown {
    return getOne(`${key}`);
  }

  put(key: string, value: unknown): void {
    hostPut(line(`${key}`, value));
  }

  delete(key: string): boolean {
    return hostDelete(`${key}`);
  }

  list(options?: ListOptions): IterableIterator<[string, unknown]> {
    const { start, startAfter, end, prefix, reverse, limit } = options ?? {};
    if (start !== undefined && startAfter !== undefined) throw new TypeError('list() cannot be called with both start and startAfter values.');
    if (limit !== undefined && !(limit >= 1)) throw new TypeError('List limit must be positive.');
    const range = {
      start: optionalText(start),
      startAfter: optionalText(startAfter),
      end: optionalText(end),
      prefix: optionalText(prefix),
      reverse: !!reverse,
      limit: Math.min(Math.trunc(limit ?? 0), Number.MAX_SAFE_INTEGER),
    };
    const texts: string[] = JSON.parse(hostList(JSON.stringify(range)));
    const entries: [string, unknown][] = [];
    for (let i = 0; i < texts.length; i += 2) entries.push([texts[i], decode(texts[i + 1])]);
    return entries.values();
  }

  get [Symbol.toStringTag](): string {
    return 'SyncKvStorage';
  }
}
