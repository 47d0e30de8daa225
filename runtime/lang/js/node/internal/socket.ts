// net.Socket, the client side of a TCP connection.
import { Duplex, type DuplexOptions } from 'node:stream';
import { codedError, concatBytes } from '../../host.ts';
import { Connection, type ConnectionInfo } from '../../net/connection.ts';
import { isIP } from '../../net/ip.ts';
import { logException } from '../../runtime/console.ts';
import { runTicks } from '../../runtime/ticks.ts';
import { clearTimer, createTimer } from '../../web/timers.ts';
import { toBuffer, type Callback } from './bytes.ts';
import { notSupported } from './errors.ts';

export interface ConnectOptions extends DuplexOptions {
  host?: string;
  port?: number | string;
  timeout?: number;
  [other: string]: unknown;
}

/** Parses (options), (port, host, options) and (path), each with an optional listener at the end. */
export function connectArguments(args: unknown[]): [ConnectOptions, (() => void) | undefined] {
  const [first, second] = args;
  const options: ConnectOptions = {};
  if (typeof first !== 'object') options[typeof first === 'string' && Number.isNaN(Number(first)) ? 'path' : 'port'] = first as string;
  if (typeof second === 'string') options.host = second;
  return [Object.assign(options, args.find((arg) => arg && typeof arg === 'object')), args.find((arg) => typeof arg === 'function') as () => void];
}

function checkOptions(options: ConnectOptions): void {
  for (const name of ['path', 'localAddress', 'localPort', 'lookup', 'onread', 'blockList']) {
    if (options[name]) throw notSupported(`the socket option ${name}`, 'the node resolves the host and makes the TCP connection');
  }
  const port = Number(options.port);
  if (!Number.isInteger(port) || port < 0 || port > 65535) throw codedError('ERR_SOCKET_BAD_PORT', `Port should be >= 0 and < 65536. Received ${options.port}`);
}

export class Socket extends Duplex {
  connecting = false;
  bytesRead = 0;
  bytesWritten = 0;
  timeout: number | undefined;
  remoteAddress: string | undefined;
  remotePort: number | undefined;
  remoteFamily: string | undefined;

  #connection: Connection | undefined;
  /** Resolves when data may flow. */
  #ready = Promise.withResolvers<Connection>();
  #flowing = false;
  /** The TLS socket that has taken over the connection. */
  #successor: Socket | undefined;
  #idleTimer = 0;

  constructor(options?: DuplexOptions) {
    const { allowHalfOpen = false, highWaterMark, signal } = options ?? {};
    super({ allowHalfOpen, highWaterMark, signal, emitClose: false });
  }

  get pending(): boolean {
    return this.connecting || !this.#connection;
  }

  get readyState(): string {
    if (this.connecting) return 'opening';
    if (this.readable) return this.writable ? 'open' : 'readOnly';
    return this.writable ? 'writeOnly' : 'closed';
  }

  get bufferSize(): number {
    return this.writableLength;
  }

  connect(...args: unknown[]): this {
    const [options, listener] = connectArguments(args);
    checkOptions(options);
    if (this.#connection) return this.destroy(codedError('EISCONN', 'the socket is already connected'));
    if (this.destroyed) {
      (this as unknown as { _undestroy(): void })._undestroy();
      this.#ready = Promise.withResolvers();
      this.#successor = undefined;
    }
    if (listener) this.once('connect', listener);
    this.#attach(new Connection(options.host || 'localhost', Number(options.port)), true);
    return this;
  }

  /** Takes over the connection of another socket, whose pending writes are sent first. */
  protected _takeOver(previous: Socket): void {
    const connection = previous.#connection;
    if (!connection) throw codedError('ERR_SOCKET_CLOSED', 'TLS needs a socket on which connect() has been called');
    previous.#successor = this;
    const written = previous.writableLength > 0 ? new Promise((resolve) => previous.write('', resolve)) : undefined;
    this.once('close', () => previous.destroy());
    this.#attach(connection, previous.connecting, written);
    previous.#touch();
  }

  /** Lets a subclass start a handshake. */
  protected _prepare(_connection: Connection, _written?: Promise<unknown>): void {}

  /** Lets a subclass inspect the open connection before any data flows. */
  protected _opened(_info: ConnectionInfo): void {}

  #attach(connection: Connection, connecting: boolean, written?: Promise<unknown>): void {
    this.#connection = connection;
    this.connecting = connecting;
    this._prepare(connection, written);
    this.#touch();
    this.#after(connection.opened, (info) => {
      Object.assign(this, { connecting: false, remoteAddress: info.address, remotePort: info.port, remoteFamily: `IPv${isIP(info.address)}` });
      if (connecting) for (const event of ['connect', 'ready']) this.emit(event);
      this._opened(info);
      this.#flowing = !this.destroyed;
      this.#ready.resolve(connection);
      this.read(0); // Notice the end of the stream even if the program does not read.
    });
  }

  /** Continues after an operation unless the socket was destroyed meanwhile. A failure destroys it. */
  #after<T>(operation: Promise<T>, next: (result: T) => void): void {
    const ready = this.#ready;
    const current = () => ready === this.#ready && !this.destroyed;
    const succeed = (result: T) => {
      if (!current()) return;
      this.#touch();
      next(result);
      runTicks();
    };
    operation.then(succeed, (error) => current() && !this.#successor && this.destroy(error)).catch(logException);
  }

  override _read(): void {
    this.#after(this.#ready.promise.then((connection) => connection.read(() => !this.#successor)), (data) => {
      if (this.#successor) return;
      this.bytesRead += data?.length ?? 0;
      this.push(data && toBuffer(data));
      if (!data) this.read(0);
    });
  }

  override _write(data: Uint8Array, _encoding: string, done: Callback<never>): void {
    if (!this.#connection) return done(codedError('ERR_SOCKET_CLOSED', 'the socket is not connected'));
    this.bytesWritten += data.length;
    this.#touch();
    // An open socket hands the data to the host at once, because programs call destroy() directly after write().
    const written = this.#flowing ? this.#connection.write(data) : this.#ready.promise.then((connection) => connection.write(data));
    written.then(() => done(null), done).catch(logException);
  }

  override _writev(chunks: { chunk: Uint8Array }[], done: Callback<never>): void {
    this._write(concatBytes(chunks.map(({ chunk }) => chunk)), 'buffer', done);
  }

  override _final(done: Callback<never>): void {
    if (!this.#connection) return done(null);
    this.#after(this.#ready.promise, (connection) => {
      connection.end();
      done(null);
    });
  }

  override _destroy(error: Error | null, done: Callback<never>): void {
    clearTimer(this.#idleTimer);
    this.#connection?.close();
    this.#connection = undefined;
    this.connecting = this.#flowing = false;
    this.#ready.promise.catch(() => {});
    this.#ready.reject(error ?? codedError('ERR_SOCKET_CLOSED_BEFORE_CONNECTION', 'the socket was closed before it connected'));
    this.#successor?.destroy();
    done(error);
    createTimer(() => this.emit('close', Boolean(error)), 0, [], false);
  }

  destroySoon(): void {
    this.end(() => this.destroy());
  }

  setTimeout(milliseconds: number, listener?: () => void): this {
    this.timeout = milliseconds;
    if (listener) this[milliseconds ? 'once' : 'removeListener']('timeout', listener);
    this.#touch();
    return this;
  }

  /** Restarts the idle timeout. */
  #touch(): void {
    if (this.#idleTimer) clearTimer(this.#idleTimer);
    if (!this.timeout || this.destroyed || this.#successor) return;
    const timer = createTimer(() => this.emit('timeout'), this.timeout, [], false);
    timer.referenced = false;
    this.#idleTimer = timer.id;
  }

  /** The node's own address is not revealed. */
  address(): object {
    return {};
  }

  // The node always enables TCP_NODELAY and keep-alive probes, and a socket never outlives its request.
  setNoDelay(): this { return this; }
  setKeepAlive(): this { return this; }

  ref(): this {
    this.#connection?.setReferenced(true);
    return this;
  }

  unref(): this {
    this.#connection?.setReferenced(false);
    return this;
  }
}
