import { Buffer } from 'node:buffer';
import type { Writable } from 'node:stream';
import reasonPhrases from '../../../modules/npm/statuses.js';
import { isBodyless } from '../../web/response.ts';
import { codedError } from '../internal/errors.ts';
import type { IncomingMessage } from './incoming.ts';
import { checkHeadersUnsent, type HeaderList, OutgoingMessage, setHeaderList, transmit } from './outgoing.ts';
import { observer, type Socket } from './socket.ts';

export class ServerResponse extends OutgoingMessage {
  statusCode = 200;
  declare statusMessage?: string;
  declare sendDate: boolean;
  declare _headerSent: boolean;
  declare _hasBody: boolean;

  static {
    Object.assign(this.prototype, { sendDate: true, _headerSent: false, _hasBody: true });
  }

  constructor(public req: IncomingMessage) {
    super();
    if (req.method === 'HEAD') this._hasBody = false;
  }

  writeHead(status: number, reason?: string | HeaderList, headers?: HeaderList): this {
    checkHeadersUnsent(this, 'write');
    if (!(status >= 100 && status <= 999)) throw codedError('ERR_HTTP_INVALID_STATUS_CODE', `Invalid status code: ${status}`, RangeError);
    if (typeof reason === 'string') this.statusMessage = reason;
    else headers ??= reason;
    if (headers) setHeaderList(this, headers);
    this.statusCode = Math.trunc(status);
    if (isBodyless(this.statusCode)) this._hasBody = false;
    this.statusMessage ||= reasonPhrases[this.statusCode] ?? 'unknown';
    this._header = `HTTP/1.1 ${this.statusCode} ${this.statusMessage}\r\n\r\n`;
    return this;
  }

  _implicitHeader(): void {
    this.writeHead(this.statusCode);
  }

  /** The gateway sends "100 Continue" itself when the body is read. */
  writeContinue(callback?: () => void): void {
    if (callback) process.nextTick(callback);
  }

  assignSocket(socket: Socket): void {
    this.socket = socket;
    this.emit('socket', socket);
  }

  detachSocket(): void {
    this.socket = null;
  }

  [transmit](chunk: Uint8Array, last: boolean): boolean {
    if (this[observer]) return this[observer].transmit(chunk, last);
    // Adapters such as serverless-http create a response themselves and collect its output with a socket of their own.
    const socket = this.socket as unknown as Writable | null;
    if (!this._headerSent) socket?.write(this._header);
    this._headerSent = true;
    if (chunk.length && this._hasBody) socket?.write(Buffer.from(chunk));
    return true;
  }
}
