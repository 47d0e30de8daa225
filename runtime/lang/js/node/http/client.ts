// http.request on top of fetch, so that the function's outbound policy and the node's connection pool apply.
import { Buffer } from 'node:buffer';
import EventEmitter from 'node:events';
import reasonPhrases from '../../../modules/npm/statuses.js';
import { runtimeFetch } from '../../web/fetch.ts';
import { abortError, codedError, notSupported } from '../internal/errors.ts';
import { connectionReset, IncomingMessage, receive } from './incoming.ts';
import { close, type HeaderList, OutgoingMessage, setHeaderList, transmit, webHeaders } from './outgoing.ts';
import { Socket } from './socket.ts';

/** Keeps fetch from adding its own. The host leaves an empty User-Agent out. */
const noUserAgent: [string, string] = ['user-agent', ''];

const newConnection: [string, string] = ['connection', 'close'];

const advice = 'the node makes HTTP connections itself; use node:net or node:tls for full control';

/** The key under which the options of Agent.createConnection refer to their request. */
const pending = Symbol('pending');

interface Options {
  [pending]?: { host: string; port: number; socket: Socket };
  protocol?: string;
  host?: string;
  hostname?: string;
  port?: string | number;
  path?: string;
  method?: string;
  headers?: HeaderList;
  auth?: string;
  agent?: Agent | false;
  timeout?: number;
  signal?: AbortSignal;
  [other: string]: unknown;
}

/** The node pools connections itself, so an agent only holds options, and says whether its requests may use that pool. */
export class Agent extends EventEmitter {
  protocol = 'http:';
  defaultPort = 80;
  keepAlive: boolean;
  maxSockets = Infinity;
  sockets = {};
  freeSockets = {};
  requests = {};

  constructor(public options: Options = {}) {
    super();
    this.keepAlive = Boolean(options?.keepAlive);
  }

  /** Subclasses can wrap this method to observe or refuse a request, but cannot send it elsewhere. */
  createConnection(options: Options, _callback?: (error: Error | null, socket?: Socket) => void): Socket | undefined {
    const request = options[pending];
    if (!request || options.host !== request.host || Number(options.port) !== request.port) throw notSupported('Agent.createConnection with a destination of its own', advice);
    checkOptions(options);
    return request.socket;
  }

  getName({ host, port }: Options = {}): string {
    return `${host || 'localhost'}:${port ?? ''}:`;
  }

  destroy(): void {}
}

const defaultCreateConnection = Agent.prototype.createConnection;

/** Options that change where a request goes or whom it trusts. They must not be ignored. */
const connectionOptions = ['ca', 'cert', 'checkServerIdentity', 'createConnection', 'key', 'localAddress', 'lookup', 'pfx', 'socketPath'];

function checkOptions(options: Options): void {
  for (const source of [options, (options.agent && options.agent.options) || {}]) {
    const name = source.rejectUnauthorized === false ? 'rejectUnauthorized: false' : connectionOptions.find((option) => source[option]);
    if (name) throw notSupported(`the option ${name} of http.request`, advice);
  }
  if (options.agent && 'connect' in options.agent) throw notSupported('a proxy agent', advice);
  if (/[^\x21-\xff]/.test(options.path ?? '')) throw codedError('ERR_UNESCAPED_CHARACTERS', 'Request path contains unescaped characters', TypeError);
  if (options.path && !options.path.startsWith('/')) throw notSupported('a request path that does not start with "/"', advice);
}

/** Merges the arguments of http.request, which are an optional URL, optional options and an optional callback. */
function parseArguments(args: unknown[]): Options {
  const options: Options = {};
  for (const arg of args) {
    if (typeof arg === 'string' || arg instanceof URL) {
      const { protocol, hostname, port, pathname, search, username, password } = new URL(arg);
      Object.assign(options, { protocol, hostname, port, path: pathname + search });
      if (username || password) options.auth = decodeURIComponent(`${username}:${password}`);
    } else if (typeof arg === 'object') {
      Object.assign(options, arg);
    }
  }
  return options;
}

/** Gives a failure of fetch the code that Node.js would report. Clients decide by the code whether to retry. */
function socketError(cause: Error): Error {
  if ('code' in cause) return cause;
  const codes = { EACCES: /denied|not allowed|outbound/i, ECONNREFUSED: /refused/i, ENOTFOUND: /no such host|DNS/i, ETIMEDOUT: /timeout|timed out/i };
  const [code] = Object.entries(codes).find(([, message]) => message.test(cause.message)) ?? ['ECONNRESET'];
  return Object.assign(codedError(code, cause.message), { cause });
}

/** An outgoing request. It is sent, with a Content-Length, when its body has ended. */
export class ClientRequest extends OutgoingMessage {
  override socket: Socket;
  protocol: string;
  host: string;
  method: string;
  path: string;
  aborted = false;
  reusedSocket = false;
  res: IncomingMessage | null = null;
  #mayReuse: boolean;
  #origin: URL;
  #chunks: Uint8Array[] = [];
  #abort = new AbortController();
  #connected?: Promise<void>;

  constructor(...args: unknown[]) {
    super();
    const options = parseArguments(args);
    checkOptions(options);
    this.protocol = options.protocol || 'http:';
    this.host = options.hostname || options.host || 'localhost';
    this.method = (options.method || 'GET').toUpperCase();
    this.path = options.path || '/';
    this.#mayReuse = options.agent !== false && (!options.agent || Boolean(options.agent.keepAlive));
    this.#origin = new URL(`${this.protocol}//${/^[^[].*:/.test(this.host) ? `[${this.host}]` : this.host}:${options.port || ''}`);
    setHeaderList(this, options.headers ?? {});
    if (!this.hasHeader('host')) this.setHeader('Host', this.#origin.host);
    if (options.auth && !this.hasHeader('authorization')) this.setHeader('Authorization', `Basic ${Buffer.from(options.auth).toString('base64')}`);

    this.socket = new Socket(this.protocol === 'https:').setTimeout(options.timeout ?? 0);
    this.socket.once('close', () => this.#cutOff());
    this.socket.on('timeout', () => {
      this.emit('timeout');
      this.res?.emit('timeout');
    });
    if (options.agent && options.agent.createConnection && options.agent.createConnection !== defaultCreateConnection) {
      this.#connected = this.#connect(options.agent, options);
      this.#connected.catch((error) => this.destroy(error));
    }
    const callback = args.find((arg) => typeof arg === 'function');
    if (callback) this.once('response', callback as () => void);
    const { signal } = options;
    if (signal) EventEmitter.addAbortListener(signal, () => this.destroy(abortError(signal)));
    process.nextTick(() => {
      this.emit('socket', this.socket);
      if (this.hasHeader('expect')) setTimeout(() => this.emit('continue'));
    });
  }

  /** Runs the agent's createConnection, which has to produce the socket that stands for the node's connection. */
  async #connect(agent: Agent, options: Options): Promise<void> {
    const { host, socket } = this;
    const port = Number(this.#origin.port) || (this.protocol === 'https:' ? 443 : 80);
    Object.assign(socket, { _httpMessage: this }); // Agents find the request's timeout listeners through it.
    const created = await new Promise<Socket | undefined>((resolve, reject) => {
      const merged = { ...options, host, port, ...agent.options, [pending]: { host, port, socket } };
      const returned = agent.createConnection(merged, (error, result) => (error ? reject(error) : resolve(result)));
      if (returned) resolve(returned);
    });
    if (created !== socket) {
      created?.destroy();
      throw notSupported('an agent whose createConnection opens its own socket', advice);
    }
    // Address filters and certificate pinning rely on these events, which never fire.
    const event = ['lookup', 'secureConnect'].find((name) => socket.listenerCount(name));
    if (event) throw notSupported(`an agent whose createConnection listens for ${event}`, advice);
  }

  _implicitHeader(): void {
    this._header = `${this.method} ${this.path} HTTP/1.1\r\n\r\n`;
  }

  [transmit](chunk: Uint8Array, last: boolean): boolean {
    if (chunk.length) this.#chunks.push(chunk);
    if (last) {
      this.#fetch().then(
        (response) => process.nextTick(() => this.#respond(response)), // so that a listener's exception is not swallowed
        (cause) => this.destroy(socketError(cause)),
      );
    }
    return true;
  }

  async #fetch(): Promise<Response> {
    await this.#connected;
    if (this.hasHeader('upgrade')) throw notSupported('a protocol upgrade (for a WebSocket, use the global class WebSocket)');
    if (new URL(`${this.protocol}//${this.getHeader('host') ?? this.#origin.host}`).hostname !== this.#origin.hostname) {
      throw notSupported('a Host header that differs from the host of the request', 'remove the header');
    }
    const init = {
      method: this.method,
      headers: [...[...webHeaders(this)].filter(([name]) => name !== 'host'), ...(this.hasHeader('user-agent') ? [] : [noUserAgent])],
      body: this.#chunks.length ? Buffer.concat(this.#chunks.splice(0)) : null,
      signal: this.#abort.signal,
      redirect: 'manual' as const,
      encodeResponseBody: 'manual', // Node.js leaves decompression to the caller.
    };
    if (!this.#mayReuse || /\bclose\b/i.test(String(this.getHeader('connection')))) init.headers.push(newConnection);
    return runtimeFetch(this.#origin.origin + this.path, init);
  }

  #respond(response: Response): void {
    if (this.destroyed) return;
    this.socket.touch();
    const res = Object.assign(new IncomingMessage(this.socket), { req: this, statusCode: response.status, statusMessage: response.statusText || (reasonPhrases[response.status] ?? '') });
    this.res = res;
    receive(res, response);
    res.once('close', () => close(this));
    if (!this.emit('response', res)) res.resume();
  }

  #cutOff(): void {
    if (this.closed) return;
    this.#abort.abort();
    if (this.errored || !this.res) this.emit('error', this.errored ?? connectionReset('socket hang up'));
    this.res?.destroy(connectionReset('aborted'));
    close(this);
  }

  abort(): void {
    if (!this.aborted) process.nextTick(() => this.emit('abort'));
    this.aborted = true;
    this.destroy();
  }

  setNoDelay(): void {}

  setSocketKeepAlive(): void {}
}

/** Returns the functions request and get of node:http or node:https. */
export function clientFunctions(protocol: string, globalAgent: () => Agent) {
  function request(...args: unknown[]): ClientRequest {
    const { protocol: given, agent } = parseArguments(args);
    if (given && given !== protocol) throw codedError('ERR_INVALID_PROTOCOL', `Protocol "${given}" not supported. Expected "${protocol}"`, TypeError);
    return new ClientRequest(...args, { protocol, agent: agent ?? globalAgent() });
  }
  return { request, get: (...args: unknown[]) => request(...args).end() };
}
