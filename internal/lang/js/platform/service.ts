// Service bindings: fetch() and RPC calls to another function. callee.ts is the receiving side.
import { remoteMember } from '../rpc/call.ts';
import { runtimeFetch } from '../web/fetch.ts';
import { bind, type Binding } from './config.ts';
import { serviceStub } from './entrypoints.ts';
import { remoteError } from './remote-error.ts';
import { decodeHeader, describeCall, isAddressHeader, serviceHeader } from './service-call.ts';
import { openSession } from './service-session.ts';

async function fetchService(binding: Binding, request: Request): Promise<Response> {
  const { origin, pathname, search } = new URL(request.url);
  const internal = new Request(`http://${binding.resource}.internal${pathname}${search}`, request);
  const addresses = [...request.headers].filter(([name]) => isAddressHeader(name));
  internal.headers.set(serviceHeader, describeCall(binding, { origin, addresses, cf: Reflect.get(request, 'cf'), rejects: true }));
  const response = await runtimeFetch(internal, request.redirect === 'follow' ? { redirect: 'manual' } : {});
  const exception = response.status === 500 && response.headers.get(serviceHeader);
  if (exception) throw remoteError(...(decodeHeader(exception) as [string, string]));
  return response;
}

bind('service', (binding) => serviceStub(
  {},
  (request) => fetchService(binding, request),
  (name) => remoteMember(openSession, binding, name),
));
