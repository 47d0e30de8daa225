import EventEmitter from 'node:events';
import { serve } from '../../platform/entry.ts';
import { instance, nodeSettings } from '../../runtime/engine.ts';
import { warn } from '../../runtime/startup.ts';
import { codedError } from '../internal/errors.ts';
import { type RequestListener, serveRequest, upgrades } from './bridge.ts';
import type { IncomingMessage } from './incoming.ts';
import type { ServerResponse } from './response.ts';

export interface ServerOptions {
  IncomingMessage?: typeof IncomingMessage;
  ServerResponse?: typeof ServerResponse;
}

/** The listening servers, in the order in which they started. A port is only a name: nothing is bound. */
export const listening = new Map<Server, number>();

const firstEphemeralPort = 49152;

let publicServer: Server;

/** The first server gets the requests. With isolation = "server", the one on PORT replaces it, since the first may be for metrics. */
function choosePublicServer(server: Server, port: number): void {
  const earlierPort = listening.get(publicServer);
  if (earlierPort === undefined) {
    publicServer = server;
    return serve((request, _env, ctx) => serveRequest(publicServer, request, ctx));
  }

  if (earlierPort === port) return;

  const takesOver = nodeSettings?.server && port === Number(process.env.PORT);
  if (takesOver) publicServer = server;
  const [served, unserved] = takesOver ? [port, earlierPort] : [earlierPort, port];
  const remedy = nodeSettings?.server ? 'set PORT under [env] in perigee.toml to its port' : 'start it first';
  const report = nodeSettings?.server && !instance.event ? warn : console.warn;
  report(`requests go to the server on port ${served}, not to the one on port ${unserved}: to serve that one instead, ${remedy}`);
}

/** An HTTP server. */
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
    choosePublicServer(this, port);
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
