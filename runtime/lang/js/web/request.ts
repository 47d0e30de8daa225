// Request (https://fetch.spec.whatwg.org/#request-class).
import { config } from '../platform/config.ts';
import { locate } from '../platform/location.ts';
import { instance } from '../runtime/engine.ts';
import { Body, cloneContent, includeBody } from './body.ts';
import { clientsBySignal, type Client } from './client-signal.ts';
import { Content, extractContent } from './content.ts';
import { state } from './define.ts';
import { Headers, token } from './headers.ts';
import type { Source } from './source.ts';

/** fetch acts on redirect, integrity, cache and encodeResponseBody. The other options only have a meaning in a browser. */
const defaults = {
  redirect: 'follow',
  integrity: '',
  cache: 'default',
  credentials: 'same-origin',
  mode: 'cors',
  referrer: 'about:client',
  referrerPolicy: '',
  keepalive: false,
  encodeResponseBody: 'automatic', // an extension of Workers
};

type Options = typeof defaults;

const optionNames = Object.keys(defaults) as (keyof Options)[];
const choices: { [name in keyof Options]?: unknown[] } = {
  redirect: ['follow', 'manual', 'error'],
  cache: ['default', 'no-store', 'reload', 'no-cache', 'force-cache', 'only-if-cached'],
  credentials: ['omit', 'same-origin', 'include'],
};

/** As on Workers, a proxy that forwards the incoming request passes redirects on to its client. */
const incomingOptions = { ...defaults, redirect: 'manual' };

export interface Init extends Partial<Options> {
  method?: string;
  headers?: unknown;
  body?: unknown;
  signal?: AbortSignal | null;
  cf?: unknown;
}

export interface RequestState {
  url: string;
  method: string;
  /** The headers of the incoming request are loaded when they are first used. */
  headers: Headers | (() => Headers);
  content: Content | null;
  /** It aborts the sending of the request. */
  signal?: AbortSignal;
  /** Without that signal, the request shows the one of this client. */
  client?: Client;
  options: Options;
  /** The platform properties of Workers. */
  cf?: unknown;
  /** The incoming request, whose cf this one shares. That is created when it is first used. */
  incoming?: RequestState;
}

const noInit: Init = {};

export class Request extends Body {
  declare [state]: RequestState;

  constructor(input: unknown, init: Init | null = null) {
    super();
    this[state] = init === null && typeof input === 'string' ? stateForURL(input) : initialize(input, init ?? noInit);
  }

  get url(): string {
    return this[state].url;
  }

  get method(): string {
    return this[state].method;
  }

  get headers(): Headers {
    return headersOf(this[state]);
  }

  get signal(): AbortSignal {
    const fields = this[state];
    return fields.signal ?? fields.client?.signal ?? (fields.signal = new AbortController().signal);
  }

  get cf(): unknown {
    const fields = this[state];
    const incoming = fields?.incoming;
    return incoming ? (incoming.cf ??= locate(headersOf(incoming)[state])) : fields?.cf;
  }

  set cf(value: unknown) {
    Object.defineProperty(this, 'cf', { value, writable: true, configurable: true });
  }

  get destination(): string {
    return '';
  }

  get duplex(): string {
    return 'half';
  }

  clone(): Request {
    const incoming = unlocatedOrigin(this);
    return fromState({ ...this[state], headers: new Headers(headersOf(this[state])), content: cloneContent(this), cf: incoming ? undefined : this.cf, incoming });
  }
}

includeBody(Request.prototype);
for (const name of optionNames) {
  Object.defineProperty(Request.prototype, name, {
    get(this: Request) {
      return (this[state]?.options ?? defaults)[name];
    },
    configurable: true,
  });
}

/** Is the result of initialize for a URL without options. */
function stateForURL(url: string): RequestState {
  return { url: absoluteURL(url), method: 'GET', headers: noHeaders, content: null, options: defaults };
}

export const noHeaders = (): Headers => new Headers();

function initialize(input: unknown, init: Init): RequestState {
  if (Object(init) !== init) throw new TypeError('the options of a request must be an object');
  const base = input instanceof Request ? input : undefined;
  const url = base ? base.url : absoluteURL(input);
  const method = init.method === undefined ? (base?.method ?? 'GET') : validMethod(init.method);
  const headers = new Headers(init.headers ?? base?.headers);
  const options = mergeOptions(base?.[state]?.options ?? defaults, init);
  const { signal, client } = signalsOf(init, base);

  const supplied = contentOf(init, headers);
  const bodyless = method === 'GET' || method === 'HEAD';
  const inherited = supplied || !base || (bodyless && init.body === null) ? null : contentOf(base, headers);
  if (bodyless && (supplied || inherited)) throw new TypeError('Request with a GET or HEAD method cannot have a body');
  const content = inherited ? new Content(inherited.take()) : supplied;
  const incoming = unlocatedOrigin(init) ?? (base && (init.cf ?? null) === null ? unlocatedOrigin(base) : undefined);
  return { url, method, headers, content, signal, client, options, cf: incoming ? undefined : (init.cf ?? base?.cf), incoming };
}

export function incomingRequest(url: string, method: string, headers: () => Headers, body: Source | null, client?: Client): Request {
  const fields: RequestState = { url, method, headers, content: body && new Content(body), client, options: incomingOptions };
  fields.incoming = fields;
  return { __proto__: Request.prototype, [state]: fields } as unknown as Request; // cheaper than fromState
}

/** Returns an incoming request with another URL, and with another cf unless that is undefined. Its headers are edited on their first use. */
export function readdress(request: Request, target: string, cf: unknown, edit: (headers: Headers, url: string) => void): Request {
  const original = request[state];
  const { method, content, options } = original;
  const { signal, client } = signalsOf(noInit, request);
  const url = absoluteURL(target);
  const headers = (): Headers => {
    const copy = new Headers(headersOf(original));
    edit(copy, url);
    return copy;
  };
  const fields: RequestState = { url, method, headers, content, signal, client, options, cf, incoming: cf ? undefined : original.incoming };
  return { __proto__: Request.prototype, [state]: fields } as unknown as Request;
}

function fromState(fields: RequestState): Request {
  const request = Object.create(Request.prototype) as Request;
  request[state] = fields;
  return request;
}

/** Returns the incoming request if the value's cf is that request's, and nothing has used or replaced it yet. */
function unlocatedOrigin(value: object): RequestState | undefined {
  const incoming = (value as Partial<Request>)[state]?.incoming;
  return incoming && !incoming.cf && Object.getPrototypeOf(value) === Request.prototype && !Object.hasOwn(value, 'cf') ? incoming : undefined;
}

/** Copying a request does not count as a use of its client's signal. */
function signalsOf(init: Init, base: Request | undefined): Pick<RequestState, 'signal' | 'client'> {
  const isCopy = init instanceof Request && init[state]?.client !== undefined && !Object.hasOwn(init, 'signal');
  const from = isCopy || init.signal !== undefined ? init : base;
  const inherited = isCopy || from === base ? (from as Request | undefined)?.[state] : undefined;
  if (inherited?.client && config.requestSignal === 'inherited') return { signal: inherited.client.signal, client: undefined };
  if (inherited) return inherited;

  const signal = from?.signal ?? undefined;
  if (signal && typeof signal.addEventListener !== 'function') throw new TypeError('signal must be an AbortSignal');
  const client = signal && config.requestSignal === 'events' ? clientsBySignal.get(signal) : undefined;
  return { signal: client ? undefined : signal, client };
}

export function headersOf(fields: RequestState): Headers {
  return typeof fields.headers === 'function' ? (fields.headers = fields.headers()) : fields.headers;
}

/** Returns the body of a RequestInit or a Request. Server adapters have imitations of Request without our state. */
function contentOf(from: Init, headers: Headers): Content | null {
  if (from instanceof Request && from[state]) {
    from[state].content?.assertUsable();
    return from[state].content;
  }
  const { body } = from;
  return body === undefined || body === null ? null : extractContent(body, headers[state].values);
}

function mergeOptions(options: Options, init: Init): Options {
  if (init === noInit) return options;
  for (let i = 0; i < optionNames.length; i++) {
    const name = optionNames[i];
    const value = init[name];
    if (value === undefined || value === options[name]) continue;
    if (choices[name]?.includes(value) === false) throw new TypeError(`invalid ${name} "${value}": expected one of ${choices[name].join(', ')}`);
    options = { ...options, [name]: name === 'keepalive' ? Boolean(value) : `${value}` };
  }
  return options;
}

export function absoluteURL(input: unknown): string {
  const text = `${input}`;
  try {
    // As in a service worker, a relative URL has a base: the URL of the incoming request.
    return new URL(text, text.startsWith('https:') || text.startsWith('http:') ? undefined : instance.event?.request.url).href;
  } catch {
    throw new TypeError(`Invalid URL: ${text}`);
  }
}

const standardMethods = ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS'];

function validMethod(method: unknown): string {
  const text = `${method}`;
  const upper = text.toUpperCase();
  if (standardMethods.includes(upper)) return upper;
  if (!token.test(text) || upper === 'CONNECT') throw new TypeError(`invalid HTTP method ${JSON.stringify(text)}`);
  return text;
}
