// Redirects from a service or a Durable Object, which are followed through the same binding, whichever host they name.
import { Content } from '../web/content.ts';
import { state } from '../web/define.ts';
import type { Request as WebRequest } from '../web/request.ts';
import { isRedirect, type Response as WebResponse } from '../web/response.ts';
import { isSource } from '../web/source.ts';

const maxRedirects = 20;

/** Sends a request, and those that its redirects ask for. */
export async function followRedirects(request: Request, send: (request: Request) => Promise<Response>): Promise<Response> {
  for (let redirects = 0; ; redirects++) {
    const fields = (request as unknown as WebRequest)[state];
    const payload = fields.content?.take();
    if (payload !== undefined) fields.content = new Content(payload);
    const response = await send(request);
    if (payload !== undefined && !isSource(payload)) fields.content = new Content(payload);
    const next = redirectOf(request, response, redirects);
    if (!next) return withURL(response, request.url, redirects > 0);
    await response.arrayBuffer();
    request = next;
  }
}

/** Gives a response the URL that the program asked for, in place of an internal one. */
function withURL(response: Response, url: string, redirected: boolean): Response {
  const fields = (response as unknown as WebResponse)[state];
  fields.url = url.includes('#') ? url.split('#', 1)[0] : url;
  fields.redirected = redirected;
  return response;
}

/** Returns the next request, or undefined if the response is final. The request's body must be unused, if it is needed again. */
export function redirectOf(request: Request, response: Response, redirects: number): Request | undefined {
  const { status } = response;
  const location = isRedirect(status) && request.redirect === 'follow' && response.headers.get('location');
  if (!location) return undefined;
  if (redirects === maxRedirects) throw new TypeError('Too many redirects.');
  const becomesGet = status === 303 ? request.method !== 'HEAD' : status < 303 && request.method === 'POST';
  if (!becomesGet && request.bodyUsed) throw new TypeError('A request with a streamed body cannot follow a redirect: use a buffer as the body.');
  const init = becomesGet ? { headers: [...request.headers].filter(([name]) => !name.startsWith('content-')), signal: request.signal } : request;
  return new Request(new URL(location, request.url), init);
}
