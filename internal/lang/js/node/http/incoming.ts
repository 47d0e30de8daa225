import { Readable } from 'node:stream';
import { codedError } from '../internal/errors.ts';
import type { Socket } from './socket.ts';

const readers = new WeakMap<IncomingMessage, ReadableStreamDefaultReader<Uint8Array>>();

/** A request that a server received, or a response that a client received. Adapters subclass it and push their own body. */
export class IncomingMessage extends Readable {
  httpVersion = '1.1';
  httpVersionMajor = 1;
  httpVersionMinor = 1;
  headers: Record<string, string | string[]> = {};
  rawHeaders: string[] = [];
  trailers = {};
  rawTrailers = [];
  url = '';
  method: string | null = null;
  statusCode: number | null = null;
  statusMessage: string | null = null;
  complete = false;
  aborted = false;
  upgrade = false;
  connection?: Socket;

  constructor(public socket?: Socket) {
    super();
    this.connection = socket;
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

/** Gives a message the headers and the body of a Request or Response. */
export function receive(message: IncomingMessage, { headers, body }: Request | Response): void {
  headers.forEach((value, name) => addHeader(message, name, value));
  if (body) {
    readers.set(message, body.getReader());
  } else {
    message.complete = true;
    message.push(null);
  }
}
