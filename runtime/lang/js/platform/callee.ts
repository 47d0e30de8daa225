// Receives calls from the service bindings of other functions.
import { loopback } from '../rpc/classes.ts';
import { logException } from '../runtime/console.ts';
import { rareHeader } from '../runtime/dispatch.ts';
import type { Headers } from '../web/headers.ts';
import { readdress, type Request as WebRequest } from '../web/request.ts';
import { config } from './config.ts';
import { adapters, notFound } from './entry.ts';
import { entrypointCallee, exportEntrypoints, fetchHandlerOf } from './entrypoints.ts';
import { cache } from './purge.ts';
import { describeError } from './remote-error.ts';
import { decodeHeader, encodeHeader, isAddressHeader, serviceHeader, type ServiceCall } from './service-call.ts';
import { answerWithData } from './service-data.ts';
import { answerSession } from './service-session.ts';

adapters.callee = (next, program) => {
  exportEntrypoints(program);
  return (request, env, ctx) => {
    ctx.exports = loopback;
    ctx.cache = cache;
    const header = rareHeader(request, serviceHeader);
    if (!header) return config.private && !request.headers.has('perigee-trigger') ? notFound() : next(request, env, ctx);
    const call = decodeHeader(header) as ServiceCall;
    const { entrypoint = 'default', props = {}, member } = call;
    ctx.props = props;
    if (call.session) return answerSession(entrypointCallee(program[entrypoint], () => ctx), request);
    if (member !== undefined) return answerWithData(program[entrypoint], member, request, ctx);
    const respond = () => (entrypoint === 'default' ? next : fetchHandlerOf(program, entrypoint))(callerRequest(request, call), env, ctx);
    return call.rejects ? reportingExceptions(respond) : respond();
  };
};

/** Returns the request as the caller has made it. */
function callerRequest(request: Request, { origin, addresses, cf }: ServiceCall): Request {
  const restoreHeaders = (headers: Headers, url: string): void => {
    headers.delete(serviceHeader);
    if (!addresses) return;
    headers.delete('x-forwarded-host');
    headers.delete('x-forwarded-proto');
    if (headers.get('user-agent') === '') headers.delete('user-agent'); // see fetchDefaults
    headers.set('host', new URL(url).host);
    for (const [name, value] of addresses) if (isAddressHeader(name)) headers.set(name, value);
  };
  const url = origin + callerPath(new URL(request.url));
  return readdress(request as unknown as WebRequest, url, (addresses && cf) || undefined, restoreHeaders) as unknown as Request;
}

/** Removes the path of the function's first route, which the gateway puts before the path of every internal call. */
function callerPath({ pathname, search }: URL): string {
  const prefix = config.routePrefix ?? '';
  return (pathname.startsWith(prefix) ? pathname.slice(prefix.length) : pathname) + search;
}

/** The name and the message of an exception are cut to this length, so that they fit into a header. */
const maxExceptionLength = 1000;

/** The log line and the status make the request count as failed, as for any uncaught exception. */
async function reportingExceptions(respond: () => Response | Promise<Response>): Promise<Response> {
  try {
    const response = await respond();
    if (!response?.status) throw new TypeError("Incorrect type for Promise: the Promise did not resolve to 'Response'.");
    return response;
  } catch (error) {
    logException(error);
    const description = describeError(error).map((text) => text.slice(0, maxExceptionLength));
    return new Response(null, { status: 500, headers: { [serviceHeader]: encodeHeader(description) } });
  }
}
