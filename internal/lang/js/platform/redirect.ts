// Redirects from a service or a Durable Object, which are followed through the same binding, whichever host they name.
import { isRedirect } from '../web/response.ts';

const maxRedirects = 20;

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
