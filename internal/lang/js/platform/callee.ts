// Receives calls from the service bindings of other functions.
import { notImplemented } from '../rpc/classes.ts';
import { rareHeader, type Context, type Handler } from '../runtime/dispatch.ts';
import { env } from '../runtime/env.ts';
import { deserialize, serialize } from './clone.ts';
import { config } from './config.ts';
import { adapters, isEntrypoint, methodOf, notFound } from './entry.ts';

/** Holds a ServiceCall in a request, and the outcome of an RPC in its response. Gateways strip it from client requests. */
export const serviceHeader = 'x-perigee-service';

export interface ServiceCall {
  entrypoint?: string;
  props?: Record<string, unknown>;
  /** For fetch(): the origin of the URL that the caller used. */
  origin?: string;
  /** For RPC: the method or property. */
  member?: string;
}

const reserved = ['fetch', 'scheduled', 'queue', 'connect', 'email', 'tail'];

adapters.callee = (next, program) => (request, env, ctx) => {
  const header = rareHeader(request, serviceHeader);
  if (!header) return config.private && !request.headers.has('perigee-trigger') ? notFound() : next(request, env, ctx);
  const { entrypoint = 'default', props = {}, origin, member }: ServiceCall = JSON.parse(decodeURIComponent(header));
  ctx.props = props;
  if (member !== undefined) return answerCall(program[entrypoint], member, request, ctx);
  const handler = entrypoint === 'default' ? next : (methodOf(program[entrypoint], 'fetch') as Handler | undefined);
  if (!handler) throw new TypeError(`the entrypoint ${entrypoint} is not exported or has no fetch() handler`);
  const restored = new Request(origin + callerPath(new URL(request.url)), request);
  restored.headers.delete(serviceHeader);
  return handler(restored, env, ctx);
};

/** Removes the path of the function's first route, which the gateway puts before the path of every internal call. */
function callerPath({ pathname, search }: URL): string {
  const prefix = config.routePrefix ?? '';
  return (pathname.startsWith(prefix) ? pathname.slice(prefix.length) : pathname) + search;
}

async function answerCall(exported: unknown, member: string, request: Request, ctx: Context): Promise<Response> {
  const reply = (outcome: string, value: unknown) => Response.json(serialize(value), { headers: { [serviceHeader]: outcome } });
  try {
    return reply('returned', await invoke(exported, member, deserialize(await request.json()) as unknown[] | undefined, ctx));
  } catch (e) {
    return reply('threw', e);
  }
}

// Only members of the class are exposed. Instance properties, such as env, stay private.
function invoke(exported: unknown, member: string, args: unknown[] | undefined, ctx: Context): unknown {
  if (!isEntrypoint(exported)) throw new TypeError('The RPC receiver is not an exported class that extends WorkerEntrypoint.');
  if (!(member in exported.prototype) || member in Object.prototype || reserved.includes(member)) throw notImplemented(member);
  const instance = new exported(ctx, env);
  return args ? (instance[member] as (...args: unknown[]) => unknown)(...args) : instance[member];
}
