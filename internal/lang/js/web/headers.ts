// Headers (https://fetch.spec.whatwg.org/#headers-class).
import { state } from './define.ts';

export type Entry = [name: string, value: string];

/** The fields of a Headers object. Its methods take valid, lowercase names. */
export class HeaderList {
  /** The combined value of each name. The values of Set-Cookie are separated by line feeds, which no value contains. */
  declare values: Map<string, string>;
  declare immutable: boolean;
  declare sorted: Entry[] | undefined;
  /** The value of CF-Connecting-IP, if the runtime and not the program has set it. */
  declare addedAddress: string | undefined;

  constructor(values?: Iterable<Entry>) {
    this.values = new Map(values);
    this.immutable = false;
    this.sorted = this.addedAddress = undefined;
  }

  /** Returns a map in which to look up one name. platform/client-headers.ts overrides this. */
  valuesFor(_name: string): Map<string, string> {
    return this.values;
  }

  append(name: string, value: string): void {
    const previous = this.values.get(name);
    if (previous !== undefined) value = previous + (name === 'set-cookie' ? '\n' : name === 'cookie' ? '; ' : ', ') + value;
    this.values.set(name, value);
  }

  entries(): Entry[] {
    if (this.sorted) return this.sorted;
    const entries: Entry[] = [];
    const { values } = this;
    const names = [...values.keys()].sort();
    for (let i = 0, count = 0; i < names.length; i++) { // Iterators and calls are slow in the engine.
      const name = names[i];
      if (name !== 'set-cookie') entries[count++] = [name, values.get(name)!];
      else for (const value of values.get(name)!.split('\n')) entries[count++] = [name, value];
    }
    return (this.sorted = entries);
  }

  /** Returns one line of the form name:value for each field. */
  serialize(): string {
    let lines = '';
    this.values.forEach((value, name) => {
      lines += `${name}:${name === 'set-cookie' ? value.replaceAll('\n', '\nset-cookie:') : value}\n`;
    });
    return lines;
  }
}

export class Headers {
  declare [state]: HeaderList;
  declare [Symbol.iterator]: () => IterableIterator<Entry>;

  constructor(init: unknown = undefined) {
    // A subclass may override the iterator, as the read-only headers of Next.js do.
    if (init instanceof Headers && init[state] && init[Symbol.iterator] === Headers.prototype.entries) {
      this[state] = new HeaderList(init[state].values);
      this[state].addedAddress = init[state].addedAddress;
      return;
    }
    const list = (this[state] = new HeaderList());
    if (init === undefined) return;
    if (Object(init) !== init) throw new TypeError('headers must be an object or a list of [name, value] pairs');
    const source = init as Record<string, unknown> & Iterable<Iterable<unknown>>;
    if (typeof source[Symbol.iterator] !== 'function') {
      const names = Object.keys(source);
      for (let i = 0; i < names.length; i++) list.append(validName(names[i]), validValue(source[names[i]]));
      return;
    }
    for (const item of source) {
      const pair = typeof item === 'string' ? [] : Array.isArray(item) ? item : [...item];
      if (pair.length !== 2) throw new TypeError('each header must be a [name, value] pair');
      list.append(validName(pair[0]), validValue(pair[1]));
    }
  }

  get(name: string): string | null {
    const key = validName(name);
    const value = this[state].valuesFor(key).get(key);
    return (key === 'set-cookie' ? value?.replaceAll('\n', ', ') : value) ?? null;
  }

  getSetCookie(): string[] {
    return this[state].values.get('set-cookie')?.split('\n') ?? [];
  }

  /** An extension of Workers that predates getSetCookie. */
  getAll(name: string): string[] {
    if (validName(name) !== 'set-cookie') throw new TypeError('getAll can only be used with the header Set-Cookie');
    return this.getSetCookie();
  }

  has(name: string): boolean {
    const key = validName(name);
    return this[state].valuesFor(key).has(key);
  }

  set(name: string, value: string): void {
    const list = mutable(this);
    const key = validName(name);
    list.values.set(key, validValue(value));
    if (key === 'cf-connecting-ip') list.addedAddress = undefined;
  }

  append(name: string, value: string): void {
    mutable(this).append(validName(name), validValue(value));
  }

  delete(name: string): void {
    mutable(this).values.delete(validName(name));
  }

  forEach(callback: (value: string, name: string, headers: Headers) => void, self?: unknown): void {
    const entries = this[state].entries();
    const call = self === undefined ? callback : callback.bind(self);
    for (let i = 0; i < entries.length; i++) call(entries[i][1], entries[i][0], this);
  }

  entries(): IterableIterator<Entry> {
    return this[state].entries().map((entry): Entry => [entry[0], entry[1]]).values();
  }

  keys(): IterableIterator<string> {
    return this[state].entries().map((entry) => entry[0]).values();
  }

  values(): IterableIterator<string> {
    return this[state].entries().map((entry) => entry[1]).values();
  }
}

Object.defineProperty(Headers.prototype, Symbol.iterator, { value: Headers.prototype.entries, writable: true, configurable: true });

/** The Content-Length values of all received messages. See respondInChunks in runtime/host-transport.ts. */
export const receivedLengths = new Set<string | undefined>();

/** Returns the headers of a received message, given as the values of a HeaderList. */
export function receivedHeaders(fields: Iterable<Entry>): Headers {
  const headers = Object.create(Headers.prototype) as Headers;
  const list = (headers[state] = new HeaderList(fields));
  receivedLengths.add(list.values.get('content-length'));
  return headers;
}

function mutable(headers: Headers): HeaderList {
  const list = headers[state];
  if (list.immutable) throw new TypeError("Can't modify immutable headers: copy the response with new Response(response.body, response)");
  list.sorted = undefined;
  return list;
}

export const token = /^[\w!#$%&'*+.^`|~-]+$/;

/** Maps names that were validated before to their lowercase form. Regular expressions are slow in the engine. */
const knownNames = new Map<unknown, string>();

for (const name of ['Accept', 'Authorization', 'Cache-Control', 'Content-Length', 'Content-Type', 'Cookie', 'ETag', 'Host', 'Location', 'Origin', 'Set-Cookie', 'X-Forwarded-For', 'X-Powered-By']) {
  validName(validName(name));
}

function validName(name: unknown): string {
  const known = knownNames.get(name);
  if (known !== undefined) return known;
  const text = `${name}`;
  if (!token.test(text)) throw new TypeError(`invalid header name ${JSON.stringify(text)}`);
  const lower = text.toLowerCase();
  knownNames.set(text, lower);
  return lower;
}

function validValue(value: unknown): string {
  let text = `${value}`;
  if (text.trim().length !== text.length) { // trim also removes characters that are not whitespace in HTTP
    let start = 0;
    let end = text.length;
    while (start < end && ' \t\r\n'.includes(text[start])) start++;
    while (start < end && ' \t\r\n'.includes(text[end - 1])) end--;
    text = text.slice(start, end);
  }
  if (text.includes('\n') || text.includes('\r') || text.includes('\0')) throw new TypeError('invalid header value: it contains a line break or a NUL character');
  return text;
}
