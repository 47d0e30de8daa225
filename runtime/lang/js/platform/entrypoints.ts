// The entry points of this program, as the receivers of calls and as the stubs in ctx.exports. A call through such a stub stays in
// the instance, so it always reaches the same revision.
import type { ByteParts } from '../host.ts';
import { remoteMember, serveCall, type Callers } from '../rpc/call.ts';
import { loopback, notImplemented, ServiceStub } from '../rpc/classes.ts';
import { LocalLink, type Link } from '../rpc/link.ts';
import type { Main } from '../rpc/session.ts';
import { invokeInstance } from '../rpc/stub.ts';
import { asyncContext, runInFrame } from '../runtime/async-context.ts';
import { waitUntil } from '../runtime/background.ts';
import type { Message, Receiver } from '../runtime/channel.ts';
import { logException } from '../runtime/console.ts';
import type { Context, Handler } from '../runtime/dispatch.ts';
import { instance } from '../runtime/engine.ts';
import { env } from '../runtime/env.ts';
import { holdEvent, withNewEvent } from '../runtime/event-scope.ts';
import { callSignal } from '../web/client-signal.ts';
import { ignore } from '../web/source.ts';
import { decode, encode } from './clone.ts';
import { currentCaller, withCaller, type Caller } from '../web/stack-trace.ts';
import { isEntrypoint, methodOf, type Program } from './entry.ts';
import { followRedirects } from './redirect.ts';
import { describeError, remoteError } from './remote-error.ts';
import { cache } from './purge.ts';

const eventHandlers = ['scheduled', 'queue', 'email', 'tail'];

/** Returns the receiver of RPC calls to an export. Each call has a new instance. */
export function entrypointCallee(exported: unknown, context: () => Context): Main {
  return { failed: logException, invoke: (path, args) => invokeInstance(newEntrypoint(exported, path[0], context()), path, args) };
}

export function newEntrypoint(exported: unknown, member: string, ctx: Context): Record<string, unknown> {
  if (!isEntrypoint(exported)) throw new TypeError('The RPC receiver is not an exported class that extends WorkerEntrypoint.');
  if (eventHandlers.includes(member)) throw notImplemented(member);
  return new exported(ctx, env);
}

export function fetchHandlerOf(program: Program, entrypoint: string): Handler {
  const handler = methodOf(program[entrypoint], 'fetch');
  if (!handler) throw new TypeError(`the entrypoint ${entrypoint} is not exported or has no fetch() handler`);
  return handler as Handler;
}

const openLinks: Callers<Link> = { answer: (link, text) => link.send(text, true), open: (link) => link };

/** Answers the first message of a link. Outside a resident instance, its event lasts as long as the request, with waitUntil. */
export function serveEntrypoint(main: Main, first: Message, link: Link): void {
  if (!instance.resident) holdEvent();
  serveCall(main, first, openLinks, link)?.();
}

/** Begins a call within the program. Like a remote one, it is an event of its own. */
export function openLocal(main: Main, first: Message | ByteParts, receiver: Receiver): Link {
  const near = new LocalLink();
  const far = runInFrame(withNewEvent(asyncContext.frame), () => new LocalLink(near), undefined, []);
  near.receiver = receiver;
  far.receiver = { message: (data) => serveEntrypoint(main, data, far), close: ignore };
  near.send(first, false);
  return near;
}

function connect(): never {
  throw new TypeError('Perigee does not support connect() on a service binding: use a WebSocket');
}

/** Turns an object or a function into a stub, on which every unknown name is a remote member. */
export function serviceStub(base: object, send: (request: Request, caller: Caller) => Promise<Response>, member: (name: string) => unknown): object {
  const fetcher: Perigee.Fetcher = {
    async fetch(input, init) {
      const caller = currentCaller();
      try {
        return await followRedirects(new Request(input, init), (request) => send(request, caller));
      } catch (error) {
        throw withCaller(error, caller);
      }
    },
  };
  Object.setPrototypeOf(Object.defineProperty(Object.assign(base, fetcher), 'connect', { value: connect }), ServiceStub.prototype);
  for (const name of ['name', 'length']) Reflect.deleteProperty(base, name);
  return new Proxy(base, {
    get(target, key) {
      const isLocal = typeof key === 'symbol' || key in target || key === 'then' || key === 'toJSON';
      return isLocal ? Reflect.get(target, key) : member(key);
    },
  });
}

/** Adds the entry points to ctx.exports. Calling one returns a stub with other props. */
export function exportEntrypoints(program: Program): void {
  for (const [name, value] of Object.entries(program)) {
    if (name !== 'default' && !isEntrypoint(value) && !(typeof value === 'object' && value !== null && Object.hasOwn(value, 'fetch'))) continue;
    loopback[name] ??= loopbackStub((options?: { props?: unknown }) => loopbackStub({}, program, name, options?.props), program, name);
  }
}

function loopbackStub(base: object, program: Program, name: string, props: unknown = {}): object {
  const encoded = encode(props);
  const context = (): Context => ({ waitUntil, passThroughOnException: ignore, props: decode(encoded) as Context['props'], exports: loopback, cache });
  const main = entrypointCallee(program[name], context);
  const send = async (request: Request): Promise<Response> => {
    callSignal(request)?.throwIfAborted();
    try {
      return await fetchHandlerOf(program, name)(new Request(request, { redirect: 'manual' }), env, context());
    } catch (error) {
      logException(error);
      throw remoteError(...describeError(error));
    }
  };
  return serviceStub(base, send, (member) => remoteMember(openLocal, main, member));
}
