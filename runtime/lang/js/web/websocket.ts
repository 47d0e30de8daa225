// WebSocket (https://websockets.spec.whatwg.org/). The same class is a client, one end of a WebSocketPair, or the result of
// Deno.upgradeWebSocket (platform/websocket-server.ts). The host speaks the protocol.
//perigee:provides WebSocket
import settings from 'perigee:data/websocket';
import './messaging.ts';
import { host, isBytes, viewOf } from '../host.ts';
import { uncaught } from '../runtime/console.ts';
import { inRequest } from '../runtime/deferred.ts';
import { abnormalClose, Kind, listen, readNext } from '../runtime/mailbox.ts';
import { defineInterfaces, state } from './define.ts';
import { Headers, token } from './headers.ts';
import { encoder, type Bytes } from './source.ts';
import { createTimer } from './timers.ts';

export const readyStates = { CONNECTING: 0, OPEN: 1, CLOSING: 2, CLOSED: 3 };
const { CONNECTING, OPEN, CLOSING, CLOSED } = readyStates;

/** Set only for a Worker, whose compatibility date decides it. */
export const workerBinaryType = (settings as { binaryType?: BinaryType }).binaryType;

const noStatus = 1005;
const maxReasonBytes = 123;

/** A message, or the request to close. */
type Output = string | Bytes | { code: number; reason: string };

export interface SocketState {
  role: 'client' | 'pair' | 'server';
  readyState: number;
  url: string;
  protocol: string;
  binaryType: BinaryType;
  /** Set once the host has the socket. */
  handle?: number;
  /** The other end of a pair, until one of them is handed to the client. */
  peer?: WebSocket;
  /** What the peer has sent to an end that has not been accepted. It is undefined afterwards. */
  inbox?: Output[];
  /** Set while a Blob is being read. Later output waits for it. */
  sending?: Promise<void>;
  closedLocally?: boolean;
  /** Set between the error event and the close event. */
  failed?: boolean;
  /** Takes the response to the handshake, which precedes the open or error event. */
  responded?: (json: string) => void;
  handlers: Record<string, EventListener | null>;
}

/** Passed to the constructor in place of a URL, for a socket that does not connect. */
export const unconnected = Symbol('unconnected');

interface ClientOptions {
  protocols?: string | string[];
  headers?: unknown;
}

export class WebSocket extends EventTarget {
  declare [state]: SocketState;

  constructor(url: unknown, protocols: string | string[] | ClientOptions = []) {
    super();
    this[state] = { role: 'client', readyState: CONNECTING, url: '', protocol: '', binaryType: workerBinaryType ?? 'blob', handlers: {} };
    if (url !== unconnected) connect(this, url, typeof protocols === 'string' || Array.isArray(protocols) ? { protocols } : protocols);
  }

  get readyState(): number {
    return this[state].readyState;
  }

  get url(): string | null {
    return this[state].role === 'pair' ? null : this[state].url;
  }

  get protocol(): string {
    return this[state].protocol;
  }

  get extensions(): string {
    return '';
  }

  /** The host takes each message at once, and closes the socket if too many are waiting. */
  get bufferedAmount(): number {
    return 0;
  }

  get binaryType(): BinaryType {
    return this[state].binaryType;
  }

  set binaryType(type: BinaryType) {
    if (type === 'blob' || type === 'arraybuffer') this[state].binaryType = type;
  }

  /** Begins to receive messages on one end of a WebSocketPair. */
  accept(): void {
    const s = this[state];
    if (s.role !== 'pair') throw new TypeError('only an end of a WebSocketPair can be accepted');
    const { inbox } = s;
    s.inbox = undefined;
    if (inbox && s.handle !== undefined) readNext(s.handle);
    inbox?.forEach((output) => passTo(this, output));
  }

  send(data: unknown): void {
    const s = this[state];
    if (s.inbox) throw new TypeError('call accept() on the WebSocket before send()');
    if (s.readyState === CONNECTING) throw new DOMException('The WebSocket is still connecting', 'InvalidStateError');
    if (s.role === 'pair' && s.closedLocally) throw new TypeError("Can't call WebSocket send() after close().");
    if (s.readyState !== OPEN) return;
    const isConnected = s.handle !== undefined && !s.sending && !s.peer;
    if (isConnected && typeof data === 'string') return void host('websocket.send', s.handle, data, true);
    if (isConnected && data instanceof ArrayBuffer) return void host('websocket.send', s.handle, new Uint8Array(data), false);
    if (isConnected && data instanceof Uint8Array) return void host('websocket.send', s.handle, data, false);
    if (data instanceof Blob) return sendInOrder(this, data.arrayBuffer().then((buffer) => new Uint8Array(buffer)));
    if (!isBytes(data)) return sendInOrder(this, `${data}`);
    sendInOrder(this, s.handle === undefined || s.sending ? Uint8Array.from(viewOf(data)) : (viewOf(data) as Bytes));
  }

  close(code?: number, reason = ''): void {
    const s = this[state];
    if (s.readyState >= CLOSING) return;
    if (code !== undefined && !isValidCode(Number(code), s.role)) throw new DOMException(`Invalid WebSocket close code: ${code}.`, 'InvalidAccessError');
    if (encoder.encode(reason).length > maxReasonBytes) throw new DOMException(`The close reason is longer than ${maxReasonBytes} bytes`, 'SyntaxError');
    s.readyState = CLOSING;
    s.closedLocally = true;
    sendInOrder(this, { code: Number(code ?? (reason ? 1000 : noStatus)), reason: `${reason}` });
  }

  addEventListener(type: string, listener: EventListenerOrEventListenerObject | null, options?: AddEventListenerOptions | boolean): void {
    super.addEventListener(type, listener && guarded(listener), options);
  }

  removeEventListener(type: string, listener: EventListenerOrEventListenerObject | null, options?: EventListenerOptions | boolean): void {
    super.removeEventListener(type, listener && guarded(listener), options);
  }
}

for (const [name, value] of Object.entries(readyStates)) {
  for (const target of [WebSocket, WebSocket.prototype]) {
    Object.defineProperty(target, name, { value, enumerable: true });
    Object.defineProperty(target, `READY_STATE_${name}`, { value, enumerable: true }); // Workers
  }
}

for (const type of ['open', 'message', 'error', 'close']) {
  Object.defineProperty(WebSocket.prototype, `on${type}`, {
    configurable: true,
    get(this: WebSocket) {
      return this[state].handlers[type] ?? null;
    },
    set(this: WebSocket, handler: EventListener | null) {
      const { handlers } = this[state];
      if (!(type in handlers)) this.addEventListener(type, (event) => handlers[type]?.call(this, event));
      handlers[type] = typeof handler === 'function' ? handler : null;
    },
  });
}

defineInterfaces({ WebSocket });

const guards = new WeakMap<object, EventListener>();

const handlerFailed = (error: unknown): void => uncaught.handle(error, 'a WebSocket handler');

/** Logs what a listener throws or rejects with. The engine would report that only when its request ends. */
function guarded(listener: EventListenerOrEventListenerObject): EventListener {
  let guard = guards.get(listener);
  if (guard) return guard;
  guard = function (this: unknown, event) {
    try {
      const result: unknown = typeof listener === 'function' ? listener.call(this, event) : listener.handleEvent(event);
      if (result instanceof Promise) result.catch(handlerFailed);
    } catch (error) {
      handlerFailed(error);
    }
  };
  guards.set(listener, guard);
  return guard;
}

/** Outside Workers, a client may only use the codes of applications. */
function isValidCode(code: number, role: SocketState['role']): boolean {
  if (code === 1000 || (code >= 3000 && code <= 4999)) return Number.isInteger(code);
  return (role !== 'client' || workerBinaryType !== undefined) && [1001, 1002, 1003, 1007, 1008, 1009, 1010, 1011, 1012, 1013, 1014].includes(code);
}

export function connect(socket: WebSocket, address: unknown, { protocols = [], headers }: ClientOptions): void {
  const s = socket[state];
  const list = [protocols].flat().map(String);
  let url: URL;
  try {
    url = new URL(`${address}`.replace(/^http/i, 'ws'));
  } catch {
    throw new DOMException(`Invalid WebSocket URL: ${address}`, 'SyntaxError');
  }
  if (!/^wss?:$/.test(url.protocol) || url.href.includes('#')) throw new DOMException('A WebSocket URL must begin with ws: or wss:, and have no fragment', 'SyntaxError');
  if (!list.every((name) => token.test(name)) || new Set(list).size < list.length) throw new DOMException('A subprotocol is invalid or repeated', 'SyntaxError');
  const fields = new Headers(headers)[state].serialize();
  s.url = url.href;
  inRequest(async () => {
    if (s.readyState !== CONNECTING) throw new Error('the WebSocket was closed before it had connected');
    attach(socket, host<number>('websocket.connect', s.url, list.join(), fields, s.responded !== undefined));
  }).catch((error: Error) => {
    createTimer(() => (receive(socket, Kind.Error, error.message), closed(socket, abnormalClose, '')), 0, [], false);
  });
}

/** Connects a socket to the host's. */
export function attach(socket: WebSocket, handle: number): void {
  socket[state].handle = handle;
  listen(handle, (kind, data) => receive(socket, kind, data), true);
}

export function receive(socket: WebSocket, kind: number, data: string | Bytes): void {
  const s = socket[state];
  if (kind === Kind.Close) {
    const at = (data as string).indexOf(' ');
    closed(socket, Number(data.slice(0, at)), (data as string).slice(at + 1));
  } else if (kind === Kind.Error) {
    fail(socket, data as string);
  } else if (s.responded && kind === Kind.Text) {
    s.responded(data as string);
    s.responded = undefined;
  } else if (kind !== Kind.Writable) {
    if (kind !== Kind.Open) dispatchMessage(socket, data);
    else if (s.readyState === CONNECTING) {
      s.readyState = OPEN;
      s.protocol = data as string;
      socket.dispatchEvent(new Event('open'));
    } else if (s.role === 'client') fail(socket, 'it was closed before it had connected');
    if (s.handle !== undefined) readNext(s.handle);
  }
}

function dispatchMessage(socket: WebSocket, content: string | Bytes): void {
  const { binaryType, readyState } = socket[state];
  const data = typeof content === 'string' ? content : binaryType === 'blob' ? new Blob([content]) : content.buffer;
  if (readyState === OPEN) socket.dispatchEvent(new MessageEvent('message', { data }));
}

/** Reports an error. The close event must follow. */
function fail(socket: WebSocket, cause: string): void {
  const s = socket[state];
  if (s.readyState === CLOSED) return;
  s.readyState = CLOSED;
  s.failed = true;
  const error = new TypeError(`WebSocket failed: ${cause}`);
  socket.dispatchEvent(new ErrorEvent('error', { message: error.message, error }));
}

export function closed(socket: WebSocket, code: number, reason: string): void {
  const s = socket[state];
  if (s.role === 'server' && code === abnormalClose) fail(socket, 'the connection was lost'); // as in Deno
  if (s.failed) [code, reason, s.failed] = [abnormalClose, '', false];
  else if (s.readyState === CLOSED) return;
  s.readyState = CLOSED;
  socket.dispatchEvent(new CloseEvent('close', { code, reason, wasClean: code !== abnormalClose }));
}

function sendInOrder(socket: WebSocket, output: Output | Promise<Output>): void {
  const s = socket[state];
  if (!s.sending && !(output instanceof Promise)) return transmit(socket, output);
  const sending = (s.sending = Promise.all([output, s.sending]).then(([ready]) => {
    if (s.sending === sending) s.sending = undefined;
    transmit(socket, ready);
  }, uncaught.handle)) as Promise<void>;
}

export function transmit(socket: WebSocket, output: Output): void {
  const { handle, peer } = socket[state];
  if (peer) passTo(peer, output);
  else if (handle === undefined) return;
  else if (typeof output === 'string' || isBytes(output)) host('websocket.send', handle, output, typeof output === 'string');
  else host('stream.close', handle, output.code, output.reason);
}

/** Delivers output to the other end of a pair. */
function passTo(socket: WebSocket, output: Output): void {
  const { inbox, peer } = socket[state];
  if (inbox) return void inbox.push(output);
  createTimer(() => {
    if (typeof output === 'string' || isBytes(output)) dispatchMessage(socket, output as string | Bytes);
    else for (const end of peer ? [socket, peer] : [socket]) closed(end, output.code, output.reason);
  }, 0, [], false);
}
