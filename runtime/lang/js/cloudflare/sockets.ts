// cloudflare:sockets (https://sockets-api.proposal.wintertc.org/).
import '../web/streams.ts';
import { isBytes, viewOf } from '../host.ts';
import { Connection } from '../net/connection.ts';

type Address = string | { hostname: string; port: number | string };

interface Options {
  secureTransport?: string;
  allowHalfOpen?: boolean;
}

const ignore = (): void => {};

class Socket {
  readonly readable: ReadableStream<Uint8Array>;
  readonly writable: WritableStream<unknown>;
  readonly opened: Promise<{ remoteAddress: string }>;
  readonly #ended = Promise.withResolvers<void>();
  readonly closed = this.#ended.promise;
  upgraded = false;

  readonly #connection: Connection;
  readonly #allowHalfOpen: boolean;
  #closing = false;
  #openHalves = 2;
  /** The number of chunks that the program has written and the host has not taken yet. */
  #queued = 0;
  #drained: PromiseWithResolvers<void> | undefined;

  constructor(connection: Connection, readonly secureTransport: string, allowHalfOpen: boolean) {
    this.#connection = connection;
    this.#allowHalfOpen = allowHalfOpen;
    this.opened = connection.opened.then(({ port }) => ({ remoteAddress: `${connection.hostname}:${port}` }));
    this.opened.catch((error) => this.#fail(error));
    this.closed.catch(ignore);
    this.readable = new ReadableStream({ type: 'bytes', pull: (controller) => this.#pull(controller), cancel: () => this.#endHalf() });
    this.writable = new WritableStream(
      { write: (chunk) => this.#write(chunk), close: () => this.#endWriting(), abort: () => this.#endWriting() },
      { size: () => this.#countChunk() },
    );
  }

  async #pull(controller: ReadableByteStreamController): Promise<void> {
    try {
      await this.opened;
      const data = await this.#connection.read(() => !this.upgraded);
      if (data) return controller.enqueue(data as Uint8Array<ArrayBuffer>);
    } catch (error) {
      if (!this.#closing) throw this.#fail(error);
    }
    controller.close();
    controller.byobRequest?.respond(0);
    if (this.#allowHalfOpen) this.#endHalf();
    else void this.close();
  }

  /** A WritableStream only reveals a queued chunk by asking for its size. */
  #countChunk(): number {
    if (this.#queued++ === 0) this.#drained = Promise.withResolvers();
    return 1;
  }

  async #write(chunk: unknown): Promise<void> {
    try {
      if (typeof chunk !== 'string' && !isBytes(chunk)) throw new TypeError('a socket only accepts bytes and strings');
      await this.opened;
      await this.#connection.write(typeof chunk === 'string' ? new TextEncoder().encode(chunk) : viewOf(chunk));
    } catch (error) {
      throw this.#fail(error);
    }
    if (--this.#queued === 0) this.#drained?.resolve();
  }

  async #endWriting(): Promise<void> {
    this.#stopCounting();
    await this.opened;
    if (!this.upgraded) this.#connection.end();
    this.#endHalf();
  }

  /** Called when the writable side has ended and will drop any further chunks. */
  #stopCounting(): void {
    this.#queued = Infinity;
    this.#drained?.resolve();
  }

  #endHalf(): void {
    if (--this.#openHalves === 0) void this.close();
  }

  #fail(error: unknown): unknown {
    this.#stopCounting();
    if (!this.upgraded) this.#connection.close();
    this.#ended.reject(error);
    return error;
  }

  async close(): Promise<void> {
    this.#closing = true;
    await this.#drained?.promise;
    if (!this.upgraded) this.#connection.close();
    this.#ended.resolve();
  }

  startTls(options?: { expectedServerHostname?: string }): Socket {
    if (this.secureTransport !== 'starttls') throw new TypeError('startTls() needs a socket with secureTransport set to "starttls"');
    if (this.upgraded) throw new TypeError('startTls() has already been called on this socket');
    this.upgraded = true;
    this.#connection.startTLS({ serverName: options?.expectedServerHostname ?? this.#connection.hostname }, this.#drained?.promise);
    void this.close();
    return new Socket(this.#connection, 'on', this.#allowHalfOpen);
  }
}

export function connect(address: Address, options?: Options): Socket {
  const { secureTransport = 'off', allowHalfOpen = false } = options ?? {};
  if (!['off', 'on', 'starttls'].includes(secureTransport)) throw new TypeError(`secureTransport must be off, on or starttls; got ${secureTransport}`);
  const text = typeof address === 'string' ? address : `${address.hostname}:${address.port}`;
  const [, hostname, port] = /^\[?(.+?)\]?:(\d+)$/.exec(text) ?? [];
  if (!hostname) throw new TypeError(`the address must have a host and a port; got ${text}`);
  const tls = secureTransport === 'on' ? { serverName: hostname } : undefined;
  return new Socket(new Connection(hostname, Number(port), tls), secureTransport, allowHalfOpen);
}

export default { connect };
