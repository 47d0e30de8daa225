// The transport of the package undici, versions 5 to 8, whose own one needs sockets and a parser in WebAssembly. Only
// Client is changed (builder/source/undici.go), so agents, pools, interceptors and mocks work as on Node.js.
import { Buffer } from 'node:buffer';
import { notSupported } from '../node/internal/errors.ts';
import { runtimeFetch } from '../web/fetch.ts';

type Options = Record<string | symbol, unknown>;
type Connector = (target: Options, done: (error: Error | null, socket?: unknown) => void) => unknown;
type Body = Uint8Array | Blob | AsyncIterable<string | Uint8Array> | Iterable<string | Uint8Array>;
type Callback = (...args: unknown[]) => boolean | undefined;

/** A request of lib/core/request.js, which has validated the options and calls the handler. */
interface Call extends Record<string, unknown> {
  method: string;
  path: string;
  host: string | null;
  /** Version 5 has the lines as text. Later versions alternate names and values. */
  headers: string | (string | string[])[];
  body: Body | null;
  headersTimeout?: number;
  bodyTimeout?: number;
}

/** The parts of the package that are not public. */
interface Internals {
  Request: new (origin: string, options: Options, handler: unknown) => Call;
  symbols: Record<string, symbol>;
  errors: Record<string, new () => Error>;
  extractBody(form: unknown): [{ stream: Body }, string];
}

const advice = 'the node makes HTTP connections itself; use a container for full control';

/** Options that change where a request goes or whom it trusts. They must not be ignored. */
const connectionOptions = ['ca', 'cert', 'checkServerIdentity', 'key', 'localAddress', 'lookup', 'pfx', 'socketPath'];

/** Marks a target for which a connector reports the destination instead of opening a socket. */
const dryRun = Symbol('dryRun');

/** Wraps buildConnector. A program that calls a connector itself still gets a socket. */
export function withDryRun(build: (options: Options) => Connector): (options: Options) => Connector {
  return function (options) {
    const connect = build(options);
    return (target, done) => {
      if (!target[dryRun]) return connect(target, done);

      const name = connectionOptions.find((option) => options[option] || target[option]);
      return done(name ? notSupported(`the option ${name} of undici`, advice) : null, { [dryRun]: `${target.hostname}:${target.port}` });
    };
  };
}

/** Runs a client's connector, which may refuse the request but must not send it elsewhere. */
async function checkConnector(connect: Connector, { host, hostname, port, protocol }: URL, localAddress: unknown): Promise<void> {
  const socket = await new Promise<Options & { destroy?(): void }>((resolve, reject) => {
    connect({ host, hostname, port, protocol, localAddress, [dryRun]: true }, (error, result) => (error ? reject(error) : resolve(result as Options)));
  });
  if (socket[dryRun] === `${hostname}:${port}`) return;

  socket.destroy?.();
  throw notSupported('a connect function of undici with a destination of its own', advice);
}

/** Makes a class Client send its requests with fetch. */
export function useFetch(prototype: Options, internals: Internals): void {
  const { kDispatch, kClose, kDestroy, kUrl } = internals.symbols;
  const open = new WeakMap<Options, Map<AbortController, Promise<void>>>();

  prototype[kDispatch] = function (this: Options, options: Options, handler: unknown): boolean {
    const call = new internals.Request((this[kUrl] as URL).origin, options, handler);
    const calls = open.get(this) ?? new Map();
    const control = new AbortController();
    open.set(this, calls.set(control, exchange(this, call, control, internals).finally(() => calls.delete(control))));
    return true;
  };

  prototype[kClose] = async function (this: Options): Promise<void> {
    await Promise.allSettled(open.get(this)?.values() ?? []);
  };

  prototype[kDestroy] = async function (this: Options, reason: Error): Promise<void> {
    for (const control of open.get(this)?.keys() ?? []) control.abort(reason);
  };
}

/** Sends one request, and reports the response or the failure to its handler. */
async function exchange(client: Options, call: Call, control: AbortController, internals: Internals): Promise<void> {
  const { symbols, errors } = internals;
  const { signal } = control;
  const report = (name: string, before8: string, ...args: unknown[]) => ((call[name] ?? call[before8]) as Callback | undefined)?.apply(call, args);

  // One promise for each wait, because a race with a long-lived promise would keep every chunk in memory.
  function within<T>(work: Promise<T>, ms?: unknown, TimeoutError?: new () => Error): Promise<T> {
    const timer = ms ? setTimeout(() => control.abort(new TimeoutError!()), ms as number) : undefined;
    return new Promise<T>((resolve, reject) => {
      interrupt = reject;
      work.then(resolve, reject);
      signal.throwIfAborted();
    }).finally(() => clearTimeout(timer));
  }
  let interrupt: (reason: unknown) => void = () => {};
  signal.addEventListener('abort', () => interrupt(signal.reason));

  let resume = () => {};
  async function deliver(name: string, before8: string, ...args: unknown[]): Promise<void> {
    const resumed = new Promise<void>((resolve) => (resume = resolve));
    if (report(name, before8, ...args) === false) await within(resumed);
    signal.throwIfAborted();
  }

  try {
    const origin = client[symbols.kUrl] as URL;
    await within(checkConnector(client[symbols.kConnector] as Connector, origin, client[symbols.kLocalAddress]));
    report('onRequestStart', 'onConnect', (reason?: Error) => control.abort(reason ?? new errors.RequestAbortedError()), null);

    const init = await within(requestInit(call, origin, internals));
    const headersTimeout = call.headersTimeout ?? client[symbols.kHeadersTimeout];
    const response = await within(runtimeFetch(origin.origin + call.path, { ...init, signal }), headersTimeout, errors.HeadersTimeoutError);
    const headers = [...response.headers].flat().map((text) => Buffer.from(text, 'latin1'));

    // The fetch of version 5 can only follow a redirect whose body has arrived with its headers.
    const isVersion5 = typeof call.headers === 'string';
    if (isVersion5 && Math.floor(response.status / 100) === 3) {
      const body = Buffer.from(await within(response.arrayBuffer(), client[symbols.kBodyTimeout], errors.BodyTimeoutError));
      report('onResponseStart', 'onHeaders', response.status, headers, () => {}, response.statusText);
      if (body.length) report('onResponseData', 'onData', body);
      return void report('onResponseEnd', 'onComplete', []);
    }

    await deliver('onResponseStart', 'onHeaders', response.status, headers, () => resume(), response.statusText);

    const reader = response.body?.getReader();
    const maxSize = client[symbols.kMaxResponseSize] as number;
    for (let size = 0; reader; ) {
      const { value } = await within(reader.read(), call.bodyTimeout ?? client[symbols.kBodyTimeout], errors.BodyTimeoutError);
      if (!value) break;
      size += value.length;
      if (maxSize > -1 && size > maxSize) throw new errors.ResponseExceededMaxSizeError();
      await deliver('onResponseData', 'onData', Buffer.from(value.buffer, value.byteOffset, value.length));
    }
    report('onResponseEnd', 'onComplete', []);
  } catch (error) {
    control.abort(error);
    const cause = (error as Error | undefined)?.cause as { code?: string } | undefined;
    report('onResponseError', 'onError', error instanceof TypeError && cause?.code ? cause : error); // callers retry by the code
  }
}

/** Reads the whole body, as node:http does, because many servers need a Content-Length. */
async function requestInit(call: Call, origin: URL, { extractBody }: Internals): Promise<RequestInit> {
  if (call.method === 'CONNECT' || !call.path.startsWith('/')) throw notSupported('a proxy agent of undici', advice);
  if (call.upgrade) throw notSupported('a protocol upgrade with undici', 'for a WebSocket, use the global class WebSocket');
  if (call.host && new URL(`http://${call.host}`).hostname !== origin.hostname) throw notSupported('a Host header that differs from the host of the request', 'remove the header');

  const headers = new Headers();
  const fields = typeof call.headers === 'string' ? call.headers.split('\r\n').flatMap((line) => /^(.+?): (.*)/.exec(line)?.slice(1) ?? []) : call.headers;
  for (let i = 0; i < fields.length; i += 2) for (const value of [fields[i + 1]].flat()) headers.append(fields[i] as string, value);
  if (!headers.has('user-agent')) headers.set('user-agent', ''); // the node leaves an empty one out

  let { body } = call;
  if (Object.prototype.toString.call(body) === '[object FormData]') {
    const [{ stream }, type] = extractBody(body);
    if (!headers.has('content-type')) headers.set('content-type', type);
    body = stream;
  } else if (body && 'arrayBuffer' in body && 'size' in body) {
    if (body.type && !headers.has('content-type')) headers.set('content-type', body.type);
    body = new Uint8Array(await body.arrayBuffer());
  }

  const chunks: Uint8Array[] = [];
  for await (const chunk of body instanceof Uint8Array ? [body] : ((body ?? []) as AsyncIterable<string | Uint8Array>)) chunks.push(Buffer.from(chunk));
  const content = Buffer.concat(chunks);
  return { method: call.method, headers, body: content.length ? content : null, redirect: 'manual', encodeResponseBody: 'manual' } as RequestInit;
}
