import { Buffer } from 'node:buffer';
import { Stream } from 'node:stream';
import { state } from '../../web/define.ts';
import { Headers as WebHeaders } from '../../web/headers.ts';
import { encoder } from '../../web/source.ts';
import { codedError, invalidType, notSupported } from '../internal/errors.ts';
import { observer, type Socket } from './socket.ts';

export type HeaderValue = string | number | readonly string[];
export type HeaderList = Record<string, HeaderValue | undefined> | HeaderValue[];
type Callback = (error?: Error) => void;

// Express and others replace the prototype of a message and copy its properties, so private fields do not work here.
const headers = Symbol('headers');
/** The method that passes body data on. It returns false if the writer should wait for the drain event. */
export const transmit = Symbol('transmit');

/** The server's side of the exchange that a response belongs to. */
export interface MessageObserver {
  transmit(chunk: Uint8Array, last: boolean): boolean;
  closed(): void;
}

/** These describe one connection. The node sets them for its own connections. */
const hopByHop = { __proto__: null, connection: true, expect: true, 'keep-alive': true, 'transfer-encoding': true } as unknown as Record<string, boolean | undefined>;

/** The lowercase form of common names, which need no validation. Both steps are slow in the engine. */
const commonNames = Object.create(null) as Record<string, string | undefined>;
for (const name of ['Cache-Control', 'Content-Encoding', 'Content-Length', 'Content-Type', 'ETag', 'Last-Modified', 'Location', 'Set-Cookie', 'Transfer-Encoding', 'Vary', 'X-Powered-By']) {
  commonNames[name] = commonNames[name.toLowerCase()] = name.toLowerCase();
}

const keyOf = (name: string): string => commonNames[name] ?? name.toLowerCase();

export function validateHeaderName(name: string): void {
  if (typeof name !== 'string' || !/^[\^`\w\-!#$%&'*+.|~]+$/.test(name)) {
    throw codedError('ERR_INVALID_HTTP_TOKEN', `Header name must be a valid HTTP token ["${name}"]`, TypeError);
  }
}

const invalidInValue = /[^\t\x20-\x7e\x80-\xff]/;

export function validateHeaderValue(name: string, value: unknown): void {
  if (value === undefined) throw codedError('ERR_HTTP_INVALID_HEADER_VALUE', `Invalid value "undefined" for header "${name}"`, TypeError);
  if (typeof value !== 'number' && invalidInValue.test(value as string)) throw codedError('ERR_INVALID_CHAR', `Invalid character in header content ["${name}"]`, TypeError);
}

/** The base of ServerResponse and ClientRequest. As in Node.js, it behaves like a Writable without being one. */
export abstract class OutgoingMessage extends Stream {
  [headers] = new Map<string, [name: string, value: HeaderValue]>();
  /** The start line, once the headers can no longer change. Middleware tests this property. */
  _header: string | null = null;
  socket: Socket | null = null;
  finished = false;
  declare [observer]?: MessageObserver;
  declare writable: boolean;
  declare destroyed: boolean;
  declare closed: boolean;
  declare errored: Error | null;
  declare writableFinished: boolean;
  declare writableNeedDrain: boolean;
  declare writableHighWaterMark: number;

  static { // Each field of an instance costs as much as a call.
    Object.assign(this.prototype, { writable: true, destroyed: false, closed: false, errored: null, writableFinished: false, writableNeedDrain: false, writableHighWaterMark: 65536 });
  }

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
    if (this._header) checkHeadersUnsent(this, 'set');
    const common = typeof name === 'string' ? commonNames[name] : undefined;
    if (!common) validateHeaderName(name);
    validateHeaderValue(name, value);
    this[headers].set(common ?? name.toLowerCase(), [name, value]);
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
    return this[headers].get(commonNames[name] ?? name.toLowerCase())?.[1]; // Frameworks call this often.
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
    const callback = (typeof args[0] === 'function' ? args[0] : typeof args[1] === 'function' ? args[1] : typeof args[2] === 'function' ? args[2] : undefined) as Callback | undefined;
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
      if (this[observer]) process.nextTick(close, this);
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
  if (typeof chunk !== 'string') return message[transmit](new Uint8Array(chunk), last);
  return message[transmit](!encoding || encoding === 'utf8' ? encoder.encode(chunk) : new Uint8Array(Buffer.from(chunk, encoding)), last);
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
export function webHeaders(message: OutgoingMessage): WebHeaders {
  const result = new WebHeaders();
  const { values } = result[state];
  message[headers].forEach((field, name) => { // An iterator costs more than the rest of the loop.
    const value = field[1];
    if (hopByHop[name]) return;
    if (typeof value === 'string' ? value.trim() === value : typeof value === 'number') values.set(name, `${value as string}`); // setHeader has validated it
    else for (const item of Array.isArray(value) ? value : [value]) result.append(name, item);
  });
  return result;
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
  message[observer]?.closed();
  message.emit('close');
}
