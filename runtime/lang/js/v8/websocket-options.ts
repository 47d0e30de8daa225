// Adds new WebSocket(url, { headers, protocols }). workerd sends headers only with a handshake that fetch makes.
import { runtimeFetch } from './fetch.ts';

interface Options {
  headers?: HeadersInit;
  protocols?: string | string[];
}

type Accepted = WebSocket & { accept(): void };

const Native = WebSocket;
const { CONNECTING, OPEN, CLOSING, CLOSED } = Native;

/** Stands for the socket, which exists only after the handshake. */
class ClientSocket extends EventTarget {
  protocol = '';
  readonly extensions = '';
  readonly bufferedAmount = 0;
  #binaryType: BinaryType | undefined;
  #socket: Accepted | undefined;
  readonly #handshake = new AbortController();

  constructor(readonly url: string, options: Options) {
    super();
    const headers = new Headers(options.headers);
    headers.set('upgrade', 'websocket');
    if (options.protocols?.length) headers.set('sec-websocket-protocol', [options.protocols].flat().join(', '));

    this.#connect(headers).then(() => this.dispatchEvent(new Event('open')), (error: Error) => {
      this.#handshake.abort();
      this.dispatchEvent(new ErrorEvent('error', { error, message: error.message }));
      this.dispatchEvent(new CloseEvent('close', { code: 1006 }));
    });
  }

  async #connect(headers: Headers): Promise<void> {
    const response = await runtimeFetch(this.url.replace(/^ws/, 'http'), { headers, redirect: 'manual', signal: this.#handshake.signal });
    const socket = (response as { webSocket?: Accepted }).webSocket;
    if (!socket) throw new Error(`the server answered the WebSocket handshake with status ${response.status}`);

    socket.addEventListener('message', ({ data }) => this.dispatchEvent(new MessageEvent('message', { data })));
    socket.addEventListener('error', (event) => this.dispatchEvent(new ErrorEvent('error', { message: (event as ErrorEvent).message })));
    socket.addEventListener('close', ({ code, reason, wasClean }) => {
      if (socket.readyState !== CLOSED) socket.close(); // at earlier compatibility dates, workerd leaves the reply to the program
      this.dispatchEvent(new CloseEvent('close', { code, reason, wasClean }));
    });

    if (this.#binaryType) socket.binaryType = this.#binaryType;
    socket.accept();
    this.#socket = socket;
    this.protocol = response.headers.get('sec-websocket-protocol') ?? '';
  }

  get readyState(): number {
    return this.#socket?.readyState ?? (this.#handshake.signal.aborted ? CLOSED : CONNECTING);
  }

  get binaryType(): BinaryType {
    return this.#socket?.binaryType ?? this.#binaryType ?? 'blob';
  }

  set binaryType(type: BinaryType) {
    this.#binaryType = type;
    if (this.#socket) this.#socket.binaryType = type;
  }

  send(data: Parameters<WebSocket['send']>[0]): void {
    if (!this.#socket) throw new DOMException('the WebSocket is not open', 'InvalidStateError');
    this.#socket.send(data);
  }

  close(code?: number, reason?: string): void {
    if (this.#socket) this.#socket.close(code, reason);
    else this.#handshake.abort();
  }
}

Object.assign(ClientSocket.prototype, { CONNECTING, OPEN, CLOSING, CLOSED });

Object.defineProperty(Native, Symbol.hasInstance, {
  value(this: typeof Native, value: object) {
    return this.prototype.isPrototypeOf(value) || (this.prototype === Native.prototype && value instanceof ClientSocket);
  },
});

globalThis.WebSocket = new Proxy(Native, {
  construct(target, args: [string | URL, unknown], newTarget) {
    const [url, options] = args;
    const hasOptions = typeof options === 'object' && options !== null && !(Symbol.iterator in options);
    return hasOptions ? new ClientSocket(new URL(url).href, options) : Reflect.construct(target, args, newTarget);
  },
});
