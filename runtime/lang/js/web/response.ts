// Response (https://fetch.spec.whatwg.org/#response-class).
import { Body, cloneContent, includeBody } from './body.ts';
import { Content, extractContent, textType } from './content.ts';
import { state } from './define.ts';
import { Headers, headersWithType } from './headers.ts';
import { absoluteURL } from './request.ts';
import type { Caller } from './stack-trace.ts';

interface Init {
  status?: number;
  statusText?: string;
  headers?: unknown;
  webSocket?: unknown;
}

export interface ResponseState {
  status: number;
  statusText: string;
  /** Undefined stands for the headers of a plain text or JSON response, which are created when they are first used. */
  headers: Headers | undefined;
  content: Content | null;
  isJSON?: boolean;
  type?: ResponseType;
  url?: string;
  redirected?: boolean;
  /** The call of fetch that has returned the response. */
  caller?: Caller;
  webSocket?: unknown;
}

export const isRedirect = (status: number): boolean => status === 301 || status === 302 || status === 303 || status === 307 || status === 308;
export const isBodyless = (status: number): boolean => status === 204 || status === 205 || status === 304;

export class Response extends Body {
  declare [state]: ResponseState;

  constructor(body: unknown = null, init: Init | null = null) {
    super();
    this[state] = typeof body === 'string' && init === null
      ? { status: 200, statusText: '', headers: undefined, content: new Content(body) }
      : initialize(body, init ?? {});
  }

  static json(value: unknown, init: Init | null = null): Response {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError('the value cannot be serialized as JSON');
    if (init === null) return fromState({ status: 200, statusText: '', headers: undefined, content: new Content(text), isJSON: true });
    return fromState(initialize(text, init, 'application/json'));
  }

  static redirect(url: unknown, status = 302): Response {
    if (!isRedirect(Number(status))) throw new RangeError(`invalid redirect status ${status}: expected 301, 302, 303, 307 or 308`);
    return immutableResponse(initialize(null, { status, headers: { location: absoluteURL(url) } }));
  }

  static error(): Response {
    return immutableResponse({ status: 0, statusText: '', headers: new Headers(), content: null, type: 'error' });
  }

  get status(): number {
    return this[state].status;
  }

  get statusText(): string {
    return this[state].statusText;
  }

  get ok(): boolean {
    return this[state].status >= 200 && this[state].status < 300;
  }

  get headers(): Headers {
    return (this[state].headers ??= headersWithType(this[state].isJSON ? 'application/json' : textType));
  }

  get type(): ResponseType {
    return this[state].type ?? 'default';
  }

  get url(): string {
    return this[state].url ?? '';
  }

  get redirected(): boolean {
    return this[state].redirected ?? false;
  }

  clone(): Response {
    const { headers } = this[state];
    return fromState({ ...this[state], headers: headers && new Headers(headers), content: cloneContent(this) });
  }
}

includeBody(Response.prototype);

export function immutableResponse(fields: ResponseState): Response {
  const response = fromState(fields);
  response.headers[state].immutable = true;
  return response;
}

export function fromState(fields: ResponseState): Response {
  return { __proto__: Response.prototype, [state]: fields } as unknown as Response;
}

function initialize(body: unknown, init: Init, type?: string): ResponseState {
  if (typeof init !== 'object') throw new TypeError('the options of a response must be an object');
  if (init.webSocket) {
    if (init.status !== 101 || (body !== null && body !== '')) throw new RangeError('a response with a WebSocket must have the status 101 and no body');
    return { status: 101, statusText: 'Switching Protocols', headers: new Headers(init.headers ?? undefined), content: null, webSocket: init.webSocket };
  }
  const status = init.status === undefined ? 200 : Math.trunc(init.status);
  if (!(status >= 200 && status <= 599)) throw new RangeError(`invalid response status ${init.status}: expected 200 to 599`);
  const statusText = init.statusText === undefined ? '' : `${init.statusText}`;
  if (statusText && /[^\t -~\x80-\uffff]/.test(statusText)) throw new TypeError('invalid statusText: it contains a control character');
  if (status !== 200 && body !== null && isBodyless(status)) {
    if (body !== '') throw new TypeError(`a response with status ${status} cannot have a body`);
    body = null; // Workers accept an empty string
  }
  const headers = new Headers(init.headers ?? undefined);
  const { values } = headers[state];
  if (type && !values.has('content-type')) values.set('content-type', type);
  return { status, statusText, headers, content: body === null ? null : extractContent(body, values) };
}
