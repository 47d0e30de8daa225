import { Buffer } from 'node:buffer';
import { Stream } from 'node:stream';
import { codedError, invalidType, notSupported } from '../internal/errors.ts';
import type { Socket } from './socket.ts';

export type HeaderValue = string | number | readonly string[];
export type HeaderList = Record<string, HeaderValue | undefined> | HeaderValue[];
type Callback = (error?: Error) => void;

// Express and others replace the prototype of a message and copy its properties, so private fields do not work here.
const headers = Symbol('headers');
/** The method that passes body data on. It returns false if the writer should wait for the drain event. */
export const transmit = Symbol('transmit');

/** These describe one connection. The node sets them for its own connections. */
const hopByHop = new Set(['connection', 'expect', 'keep-alive', 'transfer-encoding']);

/** The lowercase form of common names, which need no validation. Both steps are slow in the engine. */
const commonNames = new Map<string, string>();
for (const name of ['Cache-Control', 'Content-Encoding', 'Content-Length', 'Content-Type', 'ETag', 'Last-Modified', 'Location', 'Set-Cookie', 'Transfer-Encoding', 'Vary', 'X-Powered-By']) {
  commonNames.set(name, name.toLowerCase()).set(name.toLowerCase(), name.toLowerCase());
}

const keyOf = (name: string): string => commonNames.get(name) ?? name.toLowerCase();

export function validateHeaderName(name: string): void {
  if (commonNames.has(name)) return;
  if (typeof name !== 'string' || !/^[\^`\w\-!#$%&'*+.|~]+$/.test(name)) {
    throw codedError('ERR_INVALID_HTTP_TOKEN', `Header name must be a valid HTTP token ["${name}"]`, TypeError);
  }
}

export function validateHeaderValue(name: string, value: unknown): void {
  if (value === undefined) throw codedError('ERR_HTTP_INVALID_HEADER_VALUE', `Invalid value "undefined" for header "${name}"`, TypeError);
  if (/[^\t\x20-\x7e\x80-\xff]/.test(String(value))) throw codedError('ERR_INVALID_CHAR', `Invalid character in header content ["${name}"]`, TypeError);
}

/** The base of ServerResponse and ClientRequest. As in Node.js, it behaves like a Writable without being one. */
export abstract class OutgoingMessage extends Stream {
  [headers] = new Map<string, [name: string, value: HeaderValue]>();
  /** The start line, once the headers can no longer change. Middleware tests this property. */
  _header: string | null = null;
  socket: Socket | null = null;
  writable = true;
  finished = false;
  destroyed = false;
  closed = false;
  errored: Error | null = null;
  writableFinished = false;
  writableNeedDrain = false;
  writableHighWaterMark = 65536;

  abstract _implicitHeader(): void;
  abstract [transmit](chunk: Uint8Array, last: boolean): boolean;

  get connection(): Socket | null {
    return this.socket;
  }

  set connection(socket) {
    this.socket = socket;
  }

  get headersSent(): boolean {
    return Boolean(this._header);
  }

  get writableEnded(): boolean {
    return this.finished;
  }

  setHeader(name: string, value: HeaderValue): this {
    checkHeadersUnsent(this, 'set');
    validateHeaderName(name);
    validateHeaderValue(name, value);
    this[headers].set(keyOf(name), [name, value]);
    return this;
  }

  setHeaders(list: Headers | Map<string, HeaderValue>): this {
    setHeaderList(this, [...list].flat());
    return this;
  }

  appendHeader(name: string, value: HeaderValue): this {
    const existing = this.getHeader(name);
    return this.setHeader(name, existing === undefined ? value : [existing, value].flat().map(String));
  }

  removeHeader(name: string): void {
    checkHeadersUnsent(this, 'remove');
    this[headers].delete(keyOf(name));
  }

  hasHeader(name: string): boolean {
    return this[headers].has(keyOf(name));
  }

  getHeader(name: string): HeaderValue | undefined {
    return this[headers].get(keyOf(name))?.[1];
  }

  getHeaders(): Record<string, HeaderValue> {
    const all = Object.create(null);
    for (const [name, [, value]] of this[headers]) all[name] = value;
    return all;
  }

  getHeaderNames(): string[] {
    return [...this[headers].keys()];
  }

  getRawHeaderNames(): string[] {
    return [...this[headers].values()].map(([name]) => name);
  }

  flushHeaders(): void {
    if (!this.finished && !this.destroyed) send(this, '', undefined, false);
  }

  addTrailers(trailers: object): void {
    if (Object.keys(trailers).length) throw notSupported('sending HTTP trailers', 'send the values as headers');
  }

  write(chunk: unknown, encoding?: BufferEncoding | Callback, callback?: Callback): boolean {
    if (typeof encoding === 'function') [encoding, callback] = [undefined, encoding];
    if (this.finished || this.destroyed) return rejectWrite(this, callback);
    const hasRoom = send(this, chunk, encoding, false);
    if (!hasRoom) this.writableNeedDrain = true;
    if (callback && hasRoom) process.nextTick(callback);
    else if (callback) this.setMaxListeners(0).once('drain', callback);
    return hasRoom;
  }

  end(...args: unknown[]): this {
    const callback = args.find((arg) => typeof arg === 'function') as Callback | undefined;
    const chunk = args[0] === callback ? undefined : args[0];
    const encoding = args[1] === callback ? undefined : args[1];
    if (this.finished || this.destroyed) {
      if (chunk) rejectWrite(this, callback);
      else if (callback) process.nextTick(callback);
      this.finished = true;
      return this;
    }
    send(this, chunk || '', encoding as BufferEncoding | undefined, true);
    this.finished = true;
    if (callback) this.once('finish', callback);
    process.nextTick(() => {
      drain(this);
      this.writableFinished = true;
      this.emit('prefinish');
      this.emit('finish');
    });
    return this;
  }

  cork(): void {}

  uncork(): void {}

  setTimeout(milliseconds: number, callback?: () => void): this {
    if (callback) this.on('timeout', callback);
    this.socket?.setTimeout(milliseconds);
    return this;
  }

  destroy(error?: Error): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.errored = error ?? null;
    this.socket?.destroy(error);
    return this;
  }
}

function send(message: OutgoingMessage, chunk: unknown, encoding: BufferEncoding | undefined, last: boolean): boolean {
  if (typeof chunk !== 'string' && !(chunk instanceof Uint8Array)) throw invalidType('chunk', 'of type string or an instance of Buffer or Uint8Array');
  if (!message._header) message._implicitHeader();
  // Bytes are copied, because the writer may reuse its buffer as soon as its callback has run.
  return message[transmit](typeof chunk === 'string' ? Buffer.from(chunk, encoding) : new Uint8Array(chunk), last);
}

function rejectWrite(message: OutgoingMessage, callback?: Callback): false {
  const error = message.finished ? codedError('ERR_STREAM_WRITE_AFTER_END', 'write after end') : codedError('ERR_STREAM_DESTROYED', 'Cannot call write after a stream was destroyed');
  if (callback) process.nextTick(callback, error);
  if (!message.destroyed) process.nextTick(() => message.emit('error', error));
  return false;
}

export function checkHeadersUnsent(message: OutgoingMessage, action: string): void {
  if (message._header) throw codedError('ERR_HTTP_HEADERS_SENT', `Cannot ${action} headers after they are sent to the client`);
}

/** Sets headers from an object, from a list of pairs, or from a list of alternating names and values. */
export function setHeaderList(message: OutgoingMessage, list: HeaderList): void {
  if (!Array.isArray(list)) {
    for (const name of Object.keys(list)) message.setHeader(name, list[name]!);
    return;
  }
  const flat = Array.isArray(list[0]) ? list.flat() : list;
  for (let i = 0; i < flat.length; i += 2) message.removeHeader(String(flat[i]));
  for (let i = 0; i < flat.length; i += 2) message.appendHeader(String(flat[i]), flat[i + 1]);
}

/** Returns the end-to-end headers of a message, for a Request or Response. */
export function headerPairs(message: OutgoingMessage): [string, string][] {
  const pairs: [string, string][] = [];
  message[headers].forEach(({ 1: value }, name) => { // An iterator costs more than the rest of the loop.
    if (hopByHop.has(name)) return;
    if (!Array.isArray(value)) pairs.push([name, String(value)]);
    else if (name === 'cookie') pairs.push([name, value.join('; ')]);
    else for (const item of value) pairs.push([name, String(item)]);
  });
  return pairs;
}

export function drain(message: OutgoingMessage): void {
  if (!message.writableNeedDrain) return;
  message.writableNeedDrain = false;
  message.emit('drain');
}

export function close(message: OutgoingMessage): void {
  if (message.closed) return;
  message.closed = message.destroyed = true;
  message.socket?.setTimeout(0);
  message.emit('close');
}
