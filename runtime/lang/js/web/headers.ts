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

  /** platform/client-headers.ts overrides this and copy, which then leave the other headers unparsed. */
  find(name: string): string | undefined {
    return this.values.get(name);
  }

  copy(): HeaderList {
    return listOf(new Map(this.values), this.addedAddress);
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
    if (values.size === 0) return entries;
    const names: string[] = [];
    values.forEach((_, name) => (names[names.length] = name));
    names.sort();
    for (let i = 0, count = 0; i < names.length; i++) { // Iterators and calls are slow in the engine.
      const name = names[i];
      if (name !== 'set-cookie') entries[count++] = [name, values.get(name)!];
      else for (const value of values.get(name)!.split('\n')) entries[count++] = [name, value];
    }
    return (this.sorted = entries);
  }

  /** Returns one line of the form name:value for each field. */
  serialize(): string {
    const { values } = this;
    const type = values.size === 1 && values.get('content-type');
    if (type) return 'content-type:' + type + '\n';
    let lines = '';
    values.forEach((value, name) => {
      lines += name + ':' + (name === 'set-cookie' ? value.replaceAll('\n', '\nset-cookie:') : value) + '\n';
    });
    return lines;
  }
}

/** A literal costs a fraction of a constructor. */
function listOf(values: Map<string, string>, addedAddress?: string): HeaderList {
  return { __proto__: HeaderList.prototype, values, immutable: false, sorted: undefined, addedAddress } as unknown as HeaderList;
}

/** Returns the headers with the values of a HeaderList. */
export function headersWithValues(values: Iterable<Entry>, immutable: boolean): Headers {
  const list = { __proto__: HeaderList.prototype, values: new Map(values), immutable };
  return { __proto__: Headers.prototype, [state]: list } as unknown as Headers;
}

export function headersWithType(type: string): Headers {
  return { __proto__: Headers.prototype, [state]: listOf(new Map().set('content-type', type)) } as unknown as Headers;
}

export class Headers {
  declare [state]: HeaderList;
  declare [Symbol.iterator]: () => IterableIterator<Entry>;

  constructor(init: unknown = undefined) {
    // A subclass may override the iterator, as the read-only headers of Next.js do.
    if (init !== undefined && init instanceof Headers && init[state] && init[Symbol.iterator] === Headers.prototype.entries) {
      this[state] = init[state].copy();
      return;
    }
    const list = (this[state] = listOf(new Map()));
    if (init === undefined) return;
    if (init === null || (typeof init !== 'object' && typeof init !== 'function')) throw new TypeError('headers must be an object or a list of [name, value] pairs');
    const source = init as Record<string, unknown> & Iterable<Iterable<unknown>>;
    if (typeof source[Symbol.iterator] !== 'function') {
      const names = Object.keys(source);
      for (let i = 0; i < names.length; i++) list.append(knownNames[names[i]] ?? validName(names[i]), validValue(source[names[i]]));
      return;
    }
    for (const item of source) {
      const pair = typeof item === 'string' ? [] : Array.isArray(item) ? item : [...item];
      if (pair.length !== 2) throw new TypeError('each header must be a [name, value] pair');
      list.append(validName(pair[0]), validValue(pair[1]));
    }
  }

  get(name: string): string | null {
    const key = knownNames[name] ?? validName(name);
    const value = this[state].find(key);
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
    return this[state].find(knownNames[name] ?? validName(name)) !== undefined;
  }

  set(name: string, value: string): void {
    const list = this[state];
    if (list.immutable || list.sorted) mutable(this);
    const key = knownNames[name] ?? validName(name);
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
    return iterate(this);
  }

  keys(): IterableIterator<string> {
    return iterate(this, 0);
  }

  values(): IterableIterator<string> {
    return iterate(this, 1);
  }
}

Object.defineProperty(Headers.prototype, Symbol.iterator, { value: Headers.prototype.entries, writable: true, configurable: true });

/** The engine's iterator of an array costs several times as much. */
const iteratorPrototype = {
  __proto__: Object.getPrototypeOf(Object.getPrototypeOf([].values())) as object,
  [Symbol.toStringTag]: 'Headers Iterator',

  next(this: { [state]: { entries: Entry[]; at: number; part?: 0 | 1 } }): IteratorResult<Entry | string> {
    const position = this[state];
    const entry = position.entries[position.at++];
    if (!entry) return { value: undefined, done: true };
    return { value: position.part === undefined ? [entry[0], entry[1]] : entry[position.part], done: false };
  },
};

/** Iterates over the entries, or over one part of each. */
function iterate<T>(headers: Headers, part?: 0 | 1): IterableIterator<T> {
  return { __proto__: iteratorPrototype, [state]: { entries: headers[state].entries(), at: 0, part } } as unknown as IterableIterator<T>;
}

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
const knownNames = Object.create(null) as Record<string, string | undefined>;

const commonNames = `Accept Accept-Encoding Accept-Language Access-Control-Allow-Credentials Access-Control-Allow-Headers Access-Control-Allow-Methods
Access-Control-Allow-Origin Authorization Cache-Control CF-Connecting-IP Content-Encoding Content-Length Content-Security-Policy Content-Type Cookie
Cross-Origin-Opener-Policy Cross-Origin-Resource-Policy ETag Host If-None-Match Last-Modified Location Origin Origin-Agent-Cluster Perigee-Trigger Referer
Referrer-Policy Set-Cookie Strict-Transport-Security Upgrade User-Agent Vary X-Content-Type-Options X-DNS-Prefetch-Control X-Download-Options X-Forwarded-For
X-Frame-Options X-Permitted-Cross-Domain-Policies X-Powered-By X-Request-Id X-XSS-Protection`;

for (const name of commonNames.split(/\s/)) validName(validName(name));

function validName(name: unknown): string {
  const known = knownNames[name as string];
  if (known !== undefined) return known;
  const text = `${name}`;
  if (!token.test(text)) throw new TypeError(`invalid header name ${JSON.stringify(text)}`);
  const lower = text.toLowerCase();
  knownNames[text] = lower;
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
