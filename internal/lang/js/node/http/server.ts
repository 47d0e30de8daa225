import EventEmitter from 'node:events';
import { serve } from '../../platform/entry.ts';
import { codedError } from '../internal/errors.ts';
import { type RequestListener, toFetchHandler, upgrades } from './bridge.ts';
import type { IncomingMessage } from './incoming.ts';
import type { ServerResponse } from './response.ts';

export interface ServerOptions {
  IncomingMessage?: typeof IncomingMessage;
  ServerResponse?: typeof ServerResponse;
}

/** The listening servers, in the order in which they started. A port is only a name: nothing is bound. */
export const listening = new Map<Server, number>();

const firstEphemeralPort = 49152;

/** An HTTP server. The first one that listens gets the function's requests. */
export class Server extends EventEmitter {
  readonly options: ServerOptions;
  timeout = 0;
  #host = '::';

  constructor(options?: ServerOptions | RequestListener | null, listener?: RequestListener) {
    super();
    if (typeof options === 'function') [options, listener] = [{}, options];
    this.options = options ?? {};
    if (listener) this.on('request', listener);
    this.on('newListener', (event) => {
      if (event === 'upgrade' && !upgrades.takeOver) console.warn('node:http: the "upgrade" event never fires, because the program contains no WebSocket server');
    });
  }

  get listening(): boolean {
    return listening.has(this);
  }

  listen(...args: unknown[]): this {
    if (this.listening) throw codedError('ERR_SERVER_ALREADY_LISTEN', 'Listen method has been called more than once without closing.');
    const options: { port?: unknown; host?: unknown } = args[0] && typeof args[0] === 'object' ? args[0] : { port: args[0], host: args[1] };
    const port = Number(options.port) || firstEphemeralPort + listening.size;
    if (typeof options.host === 'string') this.#host = options.host === 'localhost' ? '127.0.0.1' : options.host;
    const [servedPort] = listening.values();
    if (servedPort === undefined) serve(toFetchHandler(this));
    else if (servedPort !== port) console.warn(`node:http: requests go to the first server (port ${servedPort}), not to the one on port ${port}`);
    listening.set(this, port);
    const callback = args.at(-1);
    if (typeof callback === 'function') this.once('listening', callback as () => void);
    process.nextTick(() => this.emit('listening'));
    return this;
  }

  address(): object | null {
    return this.listening ? { address: this.#host, family: this.#host.includes(':') ? 'IPv6' : 'IPv4', port: listening.get(this) } : null;
  }

  close(callback?: (error?: Error) => void): this {
    const error = listening.delete(this) ? undefined : codedError('ERR_SERVER_NOT_RUNNING', 'Server is not running.');
    if (callback) this.once('close', () => callback(error));
    process.nextTick(() => this.emit('close'));
    return this;
  }

  setTimeout(milliseconds = 0, callback?: () => void): this {
    this.timeout = milliseconds;
    return callback ? this.on('timeout', callback) : this;
  }

  // The server has no connections of its own, and does not keep a process alive.

  closeAllConnections(): void {}

  closeIdleConnections(): void {}

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }
}
