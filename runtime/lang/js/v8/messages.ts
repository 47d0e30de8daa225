// Lets the bindings use workerd's Headers, Request and Response in place of those in web/.
import { redirectOf } from '../platform/redirect.ts';
import { Content } from '../web/content.ts';
import { state } from '../web/define.ts';
import { isSource, streamSource, toStream, type Payload } from '../web/source.ts';

export const { Headers, Request, Response } = globalThis;

export const receivedHeaders = (headers: Headers): Headers => headers;
export const isRedirect = (status: number): boolean => [301, 302, 303, 307, 308].includes(status);

export function toBody(payload: Payload | null): BodyInit | null {
  return isSource(payload) ? toStream(() => payload) : payload;
}

export function withContent(message: Request | Response, content: Content | null): Request | Response {
  const body = content && toBody(content.take());
  // oxlint-disable-next-line no-invalid-fetch-options -- the method is that of the message
  return message instanceof Request ? new Request(message, { body }) : new Response(body, message);
}

/** See web/request.ts. */
export function readdress(request: Request, url: string, cf: unknown, edit: (headers: Headers, url: string) => void): Request {
  const moved = new Request(url, request);
  edit(moved.headers, moved.url);
  return cf ? new Request(moved, { cf } as RequestInit) : moved;
}

/** See platform/redirect.ts. workerd does not say whether a body is a stream, so each is kept until its response arrives. */
export async function followRedirects(request: Request, send: (request: Request) => Promise<Response>): Promise<Response> {
  for (let redirects = 0; ; redirects++) {
    const mayResend = request.redirect === 'follow' && request.body !== null;
    const response = await send(mayResend ? request.clone() : request);

    const next = redirectOf(request, response, redirects);
    if (!next) return Object.defineProperties(response, { url: { value: request.url.split('#', 1)[0] }, redirected: { value: redirects > 0 } });
    await response.arrayBuffer();
    request = next;
  }
}

// RPC reads the internal state of the messages that it sends.
Object.defineProperty(Headers.prototype, state, {
  get(this: Headers) {
    return this;
  },
});

for (const { prototype } of [Request, Response]) {
  Object.defineProperty(prototype, state, {
    get(this: Response & { webSocket?: unknown }) {
      const { status, statusText, webSocket, body } = this;
      return { status, statusText, webSocket, options: this, content: body && new Content(streamSource(body)) };
    },
  });
}
