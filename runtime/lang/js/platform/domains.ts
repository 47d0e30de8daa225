// The binding for the domains of a function's customers. The host's side is node/certs/domains/guest.go.
import { currentCaller, withCaller } from '../web/stack-trace.ts';
import { bind } from './config.ts';
import { callService } from './node-service.ts';

/** The node refuses a text of this length with a message. A much longer one would not fit into a URL. */
const maxHostLength = 2000;

/** Returns the service's answer, or null if the function has no such domain. */
async function call<T>(method: string, path: string, query: Record<string, string>): Promise<T | null> {
  const caller = currentCaller();
  const url = `http://api.domains.internal/${path}?${new URLSearchParams(query)}`;
  const { status, headers, text } = await callService({ caller, method, url, wanted: 'content-type' });
  if (status < 300) return JSON.parse(text) as T;

  // The message has no prefix, so that the program can show it to its customer.
  const isRefusal = headers['content-type'] === 'application/json';
  const { code, message } = isRefusal ? JSON.parse(text) : { code: 'unavailable', message: text.trim() };
  if (code === 'not_found') return null;
  throw Object.assign(withCaller(new Error(message), caller), { code });
}

bind('domains', ({ name }): Perigee.Domains => {
  async function callFor(host: string, method: string, path: string): Promise<Perigee.Domain | null> {
    if (typeof host !== 'string') throw new TypeError(`${name} needs the host name as a string, such as "shop.example.com"`);
    return await call(method, path, { host: host.slice(0, maxHostLength) });
  }

  return {
    add: async (host) => (await callFor(host, 'PUT', 'domain'))!,
    get: (host) => callFor(host, 'GET', 'domain'),
    check: (host) => callFor(host, 'POST', 'check'),
    remove: async (host) => (await callFor(host, 'DELETE', 'domain')) !== null,
    async list(options) {
      const { cursor = '', ...others } = options ?? {};
      const [unknown] = Object.keys(others);
      if (unknown) throw new TypeError(`${name}.list() has no option ${unknown}: pass only cursor`);
      return (await call<Perigee.DomainList>('GET', 'domains', { cursor }))!;
    },
  };
});
