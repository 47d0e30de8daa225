// Service bindings: fetch() and RPC calls to another function. callee.ts is the receiving side.
import { RpcProperty, ServiceStub } from '../rpc/classes.ts';
import { runtimeFetch } from '../web/fetch.ts';
import { serviceHeader, type ServiceCall } from './callee.ts';
import { deserialize, serialize } from './clone.ts';
import { bind, type Binding } from './config.ts';
import { redirectOf } from './redirect.ts';

function describe({ entrypoint, props }: Binding, call: ServiceCall): string {
  return encodeURIComponent(JSON.stringify({ entrypoint, props, ...call }));
}

async function fetchService(binding: Binding, request: Request, redirects = 0): Promise<Response> {
  const { origin, pathname, search } = new URL(request.url);
  const follow = request.redirect === 'follow';
  const internal = new Request(`http://${binding.resource}.internal${pathname}${search}`, follow ? request.clone() : request);
  internal.headers.set(serviceHeader, describe(binding, { origin }));
  const response = await runtimeFetch(internal, follow ? { redirect: 'manual' } : {});
  const next = redirectOf(request, response, redirects);
  if (!next) return response;
  await response.arrayBuffer();
  return fetchService(binding, next, redirects + 1);
}

/** Calls a method, or reads a property if there are no arguments. */
async function callService(binding: Binding, member: string, args?: unknown[]): Promise<unknown> {
  const headers = { [serviceHeader]: describe(binding, { member }) };
  const response = await runtimeFetch(`http://${binding.resource}.internal/`, { method: 'POST', redirect: 'manual', headers, body: JSON.stringify(serialize(args)) });
  const outcome = response.headers.get(serviceHeader);
  if (!outcome) throw new Error(`RPC call ${binding.name}.${member} failed: ${response.status} ${(await response.text()).trim().slice(0, 300)}`);
  const value = deserialize(await response.json());
  if (outcome === 'threw') throw value;
  return value;
}

/** Returns a remote member, which can be called as a method or awaited as a property. */
function remoteMember(binding: Binding, member: string): unknown {
  const then: Promise<unknown>['then'] = (resolve, reject) => callService(binding, member).then(resolve, reject);
  // oxlint-disable-next-line no-thenable -- awaiting the member reads the remote property
  const method = Object.assign((...args: unknown[]) => callService(binding, member, args), { then });
  return Object.setPrototypeOf(method, RpcProperty.prototype);
}

function connect(): never {
  throw new TypeError('Perigee does not support connect() on a service binding: use a WebSocket');
}

bind('service', (binding) => {
  const fetcher: Perigee.Fetcher = { fetch: async (input, init) => fetchService(binding, new Request(input, init)) };
  Object.setPrototypeOf(Object.defineProperty(fetcher, 'connect', { value: connect }), ServiceStub.prototype);
  return new Proxy(fetcher, {
    get(target, key) {
      const isLocal = typeof key === 'symbol' || key in target || key === 'then' || key === 'toJSON';
      return isLocal ? Reflect.get(target, key) : remoteMember(binding, key);
    },
  });
});
