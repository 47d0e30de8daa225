// fetch (https://fetch.spec.whatwg.org/#fetch-method): redirects, integrity and the options that become headers.
import { hasHost } from '../host.ts';
import { config } from '../platform/config.ts';
import { unfollowed } from '../runtime/async-context.ts';
import { inRequest } from '../runtime/deferred.ts';
import { engineTransport } from '../runtime/engine-transport.ts';
import { instance, nodeSettings } from '../runtime/engine.ts';
import { sendDuringStartup } from '../runtime/startup-transport.ts';
import { transport, type Incoming, type Outgoing } from '../runtime/transport.ts';
import { Content } from './content.ts';
import { state } from './define.ts';
import { Headers, receivedHeaders } from './headers.ts';
import { headersOf, Request, type Init, type RequestState } from './request.ts';
import { immutableResponse, isBodyless, isRedirect, type Response } from './response.ts';
import { isSource, readAll, type Bytes, type Payload } from './source.ts';
import { currentCaller, namingCaller, type Caller } from './stack-trace.ts';

const maxRedirects = 20;
const bodyHeaders = ['content-encoding', 'content-language', 'content-length', 'content-location', 'content-type'];
const credentialHeaders = ['authorization', 'proxy-authorization', 'cookie'];
const cloudflareFeatures = ['apps', 'image', 'minify', 'mirage', 'polish', 'resolveOverride', 'scrapeShield', 'webp'];

/** The User-Agent of requests that set none. The host sends no header for an empty one, as Workers do. */
export const fetchDefaults = { userAgent: '' };

/** Set by platform/websocket-fetch.ts if it is in the bundle. It returns undefined for a request that is no handshake. */
export const fetchHooks: { upgrade?(request: Outgoing): Promise<Response> | undefined } = {};

/** For bindings and Node.js modules, which must not call a wrapper that the program has put in place of the global. */
export const runtimeFetch = fetch as unknown as typeof globalThis.fetch;

export function fetch(input: unknown, init: Init | null = null): Promise<Response> {
  const caller = currentCaller();
  return namingCaller(send(() => new Request(input, init)[state], caller), caller);
}

/** Sends a request to another, normalized URL with one more header, and follows no redirect. It uses up only the request's body. */
export function fetchAt(url: string, given: globalThis.Request, name: string, value: string, caller: Caller): Promise<globalThis.Response> {
  const request = given as unknown as Request;
  const { method, content, signal, options } = request[state];
  const headers = new Headers(request.headers);
  headers[state].values.set(name, value);
  const fields = { url, method, headers, content, signal, options, cf: request.cf };
  return send(() => fields, caller, false) as unknown as Promise<globalThis.Response>;
}

/** An exception of describe rejects the result. */
async function send(describe: () => RequestState, caller: Caller, mayFollow = true): Promise<Response> {
  const request = describe();
  const { method, content, signal, options } = request;
  const url = request.url.includes('#') ? request.url.split('#', 1)[0] : request.url;
  if (signal?.aborted) throw signal.reason;
  if (url.startsWith('data:')) return dataResponse(url);
  if (!url.startsWith('http:') && !/^(https|h2c|blob):/.test(url)) throw new TypeError(`fetch does not support the scheme of ${url}`);
  checkCloudflareOptions(request.cf);

  const outgoing: Outgoing = { method, url, headers: headersOf(request)[state], payload: content && content.take(), signal, raw: options.encodeResponseBody === 'manual' };
  const handlesRedirects = options.redirect === 'error' || (mayFollow && options.redirect === 'follow');
  applyCacheMode(options.cache, outgoing.headers.values);
  dropAddedAddress(outgoing);
  if (hasHost && !outgoing.headers.values.has('user-agent')) outgoing.headers.values.set('user-agent', fetchDefaults.userAgent);
  const upgraded = fetchHooks.upgrade?.(outgoing);
  if (upgraded) return upgraded;
  for (let redirects = 0; ; redirects++) {
    const sent = instance.event ? (url.startsWith('blob:') ? engineTransport : transport).send(outgoing) : sendBeforeSnapshot(outgoing);
    const { status, statusText, headers: fields, body } = await unfollowed(sent);
    const headers = receivedHeaders(fields);
    const location = handlesRedirects && isRedirect(status) ? headers.get('location') : null;
    if (location !== null) {
      body?.cancel();
      if (options.redirect === 'error') throw new TypeError('fetch failed: the response is a redirect, and the redirect option is "error"');
      if (redirects === maxRedirects) throw new TypeError(`fetch failed: more than ${maxRedirects} redirects`);
      redirect(outgoing, status, location);
      continue;
    }
    let payload: Payload = body ?? '';
    if (options.integrity) payload = await verified(await readAll(payload), options.integrity);
    const bodyless = method === 'HEAD' || isBodyless(status);
    if (bodyless) body?.cancel();
    return immutableResponse({ status, statusText, headers, content: bodyless ? null : new Content(payload), url: outgoing.url, redirected: redirects > 0, caller });
  }
}

/** The startup of a server continues once, in its instance. In any other program, each request would repeat the call. */
function sendBeforeSnapshot(request: Outgoing): Incoming | Promise<Incoming> {
  return nodeSettings?.server && !instance.warming ? inRequest(() => transport.send(request)) : sendDuringStartup(request);
}

/** Changes a request into the one that a redirect asks for. The host applies the outbound policy to it again. */
function redirect(request: Outgoing, status: number, location: string): void {
  const target = new URL(config.utf8Headers ? location : location.replace(/[\x80-\xff]/g, (byte) => '%' + byte.charCodeAt(0).toString(16).toUpperCase()), request.url);
  const current = new URL(request.url);
  if (!/^https?:$/.test(target.protocol)) throw new TypeError(`fetch failed: redirect to the unsupported scheme ${target.protocol}`);
  const { values } = request.headers;
  if (target.origin !== current.origin) {
    // These hosts are the function's own buckets and queues, and other functions. A remote server must not reach them.
    const internal = target.hostname !== current.hostname && /\.internal\.*$/.test(target.hostname);
    if (internal) throw new TypeError(`fetch failed: ${current.host} may not redirect to the internal host ${target.host}`);
    for (const name of credentialHeaders) values.delete(name);
  }
  if (status === 303 ? request.method !== 'HEAD' : status < 303 && request.method === 'POST') {
    request.method = 'GET';
    request.payload = null;
    for (const name of bodyHeaders) values.delete(name);
  } else if (isSource(request.payload)) {
    throw new TypeError('fetch failed: a redirect needs the request body again, but the body is a stream');
  }
  request.url = target.href.split('#', 1)[0];
}

/** Sites behind Cloudflare reject requests with CF-Connecting-IP, so only other functions get the one that the runtime added. */
function dropAddedAddress({ url, headers: { values, addedAddress } }: Outgoing): void {
  if (addedAddress && values.get('cf-connecting-ip') === addedAddress && !new URL(url).hostname.endsWith('.internal')) values.delete('cf-connecting-ip');
}

/** Rejects the options with which Cloudflare picks another server or transforms the response. Cache hints are harmless. */
function checkCloudflareOptions(options: unknown): void {
  if (!options) return;
  const enabled = (value: unknown) => (value && typeof value === 'object' ? Object.values(value).some(Boolean) : value && value !== 'off');
  const name = cloudflareFeatures.find((feature) => enabled((options as Record<string, unknown>)[feature]));
  if (name) throw new TypeError(`the option cf.${name} of fetch is not supported: it needs Cloudflare's network, so remove it`);
}

/** fetch has no cache of its own, so a cache mode only instructs the caches on the way to the server. */
function applyCacheMode(mode: string, headers: Map<string, string>): void {
  if (mode === 'default' || mode === 'force-cache') return;
  if (mode === 'only-if-cached') throw new TypeError('the cache mode "only-if-cached" is not supported: fetch has no cache');
  if (!headers.has('cache-control')) headers.set('cache-control', mode === 'no-cache' ? 'max-age=0' : 'no-cache');
  if (!headers.has('pragma') && mode !== 'no-cache') headers.set('pragma', 'no-cache');
}

/** Checks a body against the strongest digests of a Subresource Integrity value. */
async function verified(body: Bytes, integrity: string): Promise<Bytes> {
  const digests = [...integrity.matchAll(/sha(256|384|512)-([\w+/-]+)/gi)];
  if (digests.length === 0) throw new TypeError('unsupported integrity value: expected a sha256, sha384 or sha512 digest');
  const bits = Math.max(...digests.map((digest) => Number(digest[1])));
  const actual = btoa(String.fromCharCode(...new Uint8Array(await crypto.subtle.digest(`SHA-${bits}`, body)))).replaceAll('=', '');
  if (digests.some((digest) => digest[2].replaceAll('-', '+').replaceAll('_', '/') === actual)) return body;
  throw new TypeError('fetch failed: the response does not match the integrity option');
}

function dataResponse(url: string): Response {
  const [prefix, type, base64] = /^data:([^,]*?)(; *base64)?,/i.exec(url) ?? [];
  if (!prefix) throw new TypeError('invalid data URL: it has no comma');
  let binary = url.slice(prefix.length).replace(/%([\da-f]{2})/gi, (_, hex: string) => String.fromCharCode(parseInt(hex, 16)));
  try {
    if (base64) binary = atob(binary);
  } catch {
    throw new TypeError('invalid data URL: its content is not Base64');
  }
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < bytes.length; i++) bytes[i] = binary.charCodeAt(i);
  const headers = receivedHeaders([['content-type', type?.includes('/') ? type : `text/plain${type || ';charset=US-ASCII'}`]]);
  return immutableResponse({ status: 200, statusText: 'OK', headers, content: new Content(bytes), url });
}
