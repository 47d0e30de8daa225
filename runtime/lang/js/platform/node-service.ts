// The one way in which bindings call buckets, databases and the other services of the node (docs/internals/bindings.md).
import { replyOf, type Reply, type ServiceRequest } from '../runtime/reply.ts';
import { transport } from '../runtime/transport.ts';
import { runtimeFetch } from '../web/fetch.ts';
import { namingCaller } from '../web/stack-trace.ts';

/** Sends a request before it returns, unless too many are open. The result is rejected only if there is no response. */
export function callService(request: ServiceRequest): Promise<Reply> {
  return transport.callService?.(request) ?? callWithFetch(request);
}

function callWithFetch(request: ServiceRequest): Promise<Reply> {
  const { caller, method, url, headers, body } = request;
  return namingCaller(runtimeFetch(url, { method, headers, body }).then((response) => replyOf(response, request)), caller);
}
