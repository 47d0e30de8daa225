// Service bindings: fetch() and RPC calls to another function. callee.ts is the receiving side.
import { remoteMember } from '../rpc/call.ts';
import { fetchAt } from '../web/fetch.ts';
import type { Caller } from '../web/stack-trace.ts';
import { bind, type Binding } from './config.ts';
import { serviceStub } from './entrypoints.ts';
import { remoteError } from './remote-error.ts';
import { decodeHeader, describeCall, isAddressHeader, serviceHeader } from './service-call.ts';
import { openSession, sessionTarget } from './service-session.ts';

async function fetchService(binding: Binding, request: Request, caller: Caller): Promise<Response> {
  const { origin, protocol, pathname, search } = new URL(request.url);
  const addresses: [string, string][] = [];
  request.headers.forEach((value, name) => isAddressHeader(name) && addresses.push([name, value]));
  const call = describeCall(binding, { origin, addresses, cf: Reflect.get(request, 'cf'), rejects: true });

  // Other schemes escape their paths differently.
  const url = `http://${binding.resource}.internal${pathname}${search}`;
  const response = await fetchAt(protocol === 'https:' || protocol === 'http:' ? url : new URL(url).href, request, serviceHeader, call, caller);
  const exception = response.status === 500 && response.headers.get(serviceHeader);
  if (exception) throw remoteError(...(decodeHeader(exception) as [string, string]));
  return response;
}

bind('service', (binding) => {
  const target = sessionTarget(binding);
  return serviceStub({}, (request, caller) => fetchService(binding, request, caller), (name) => remoteMember(openSession, target, name));
});
