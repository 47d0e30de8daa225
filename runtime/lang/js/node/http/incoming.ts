import { runTicks } from '../../runtime/ticks.ts';
import { codedError } from '../internal/errors.ts';
import { endEmpty, LazyReadable } from './lazy-readable.ts';
import type { Socket } from './socket.ts';

const received = Symbol('received');
const readers = new WeakMap<IncomingMessage, ReadableStreamDefaultReader<Uint8Array>>();

/** A request that a server received, or a response that a client received. Adapters subclass it and push their own body. */
export class IncomingMessage extends LazyReadable {
  headers: Record<string, string | string[]> = {};
  trailers = {};
  rawTrailers = [];
  url = '';
  method: string | null = null;
  complete = false;
  declare connection?: Socket;
  /** The request from which rawHeaders is made when it is first used. */
  declare [received]?: Request;
  declare httpVersion: string;
  declare httpVersionMajor: number;
  declare httpVersionMinor: number;
  declare statusCode: number | null;
  declare statusMessage: string | null;
  declare aborted: boolean;
  declare upgrade: boolean;

  static { // Each field of an instance costs as much as a call.
    Object.assign(this.prototype, { httpVersion: '1.1', httpVersionMajor: 1, httpVersionMinor: 1, statusCode: null, statusMessage: null, aborted: false, upgrade: false });
  }

  constructor(public socket?: Socket) {
    super();
    this.connection = socket;
  }

  get rawHeaders(): string[] {
    const list = [...(this[received]?.headers ?? [])].flat();
    if (Object.hasOwn(this, 'headers')) this.rawHeaders = list; // never on a framework's prototype
    return list;
  }

  set rawHeaders(value) {
    Object.defineProperty(this, 'rawHeaders', { value, writable: true, enumerable: true, configurable: true });
  }

  get headersDistinct(): Record<string, string[]> {
    return Object.fromEntries(Object.entries(this.headers).map(([name, value]) => [name, [value].flat()]));
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    if (callback) this.on('timeout', callback);
    this.socket?.setTimeout(milliseconds);
    return this;
  }

  override _read(): void {
    readers.get(this)?.read().then(
      ({ done, value }) => {
        if (this.destroyed) return;
        this.socket?.touch();
        this.complete = done;
        this.push(done ? null : value);
        runTicks();
      },
      (cause) => this.destroy(Object.assign(connectionReset('aborted'), { cause })),
    );
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    if (!this.readableEnded) {
      this.aborted = true;
      this.emit('aborted');
      readers.get(this)?.cancel().catch(() => {}); // The body may have failed already.
      this.socket?.destroy?.(error);
    }
    done(this.listenerCount('error') ? error : null); // As in Node.js, nobody has to listen for this error.
  }
}

export function connectionReset(message: string): Error {
  return codedError('ECONNRESET', message);
}

export function addHeader(message: IncomingMessage, name: string, value: string): void {
  message.rawHeaders.push(name, value);
  message.headers[name] = name === 'set-cookie' ? [...(message.headers[name] ?? []), value] : value;
}

/** Gives a message the headers and the body of a Request or Response. fields may be the headers of a Request as an object. */
export function receive(message: IncomingMessage, from: Request | Response, fields?: Record<string, string>): void {
  if (fields && fields['set-cookie'] === undefined && !Object.hasOwn(message, 'rawHeaders')) {
    message.headers = fields;
    message[received] = from as Request;
  } else {
    from.headers.forEach((value, name) => addHeader(message, name, value));
  }
  const { body } = from;
  if (body) {
    readers.set(message, body.getReader());
  } else {
    message.complete = true;
    endEmpty(message);
  }
}
