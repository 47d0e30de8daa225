// RPC that passes only data: one request with the arguments as JSON. It is for callers that cannot keep a session, as on another
// host or while the function starts.
import { notImplemented } from '../rpc/classes.ts';
import type { Main } from '../rpc/session.ts';
import { follow } from '../rpc/stub.ts';
import type { Context } from '../runtime/dispatch.ts';
import { runtimeFetch } from '../web/fetch.ts';
import { ignore } from '../web/source.ts';
import { deserialize, serialize } from './clone.ts';
import type { Binding } from './config.ts';
import { newEntrypoint } from './entrypoints.ts';
import { describeCall, serviceHeader } from './service-call.ts';

/** Calls a method, or reads a property if there are no arguments. */
async function callWithData(binding: Binding, member: string, args?: unknown[]): Promise<unknown> {
  const headers = { [serviceHeader]: describeCall(binding, { member }) };
  const response = await runtimeFetch(`http://${binding.resource}.internal/`, { method: 'POST', redirect: 'manual', headers, body: JSON.stringify(serialize(args)) });
  const outcome = response.headers.get(serviceHeader);
  if (!outcome) throw new Error(`RPC call ${binding.name}.${member} failed: ${response.status} ${(await response.text()).trim().slice(0, 300)}`);
  const value = deserialize(await response.json());
  if (outcome === 'threw') throw value;
  return value;
}

/** Stands for the callee in a session within the caller. */
export function dataCallee(binding: Binding): Main {
  return {
    failed: ignore,
    invoke: async ([member, ...rest], args) => (rest.length === 0 ? callWithData(binding, member, args) : follow(await callWithData(binding, member), rest, args)),
  };
}

export async function answerWithData(exported: unknown, member: string, request: Request, ctx: Context): Promise<Response> {
  const reply = (outcome: string, value: unknown) => Response.json(serialize(value), { headers: { [serviceHeader]: outcome } });
  try {
    return reply('returned', await invoke(exported, member, deserialize(await request.json()) as unknown[] | undefined, ctx));
  } catch (error) {
    return reply('threw', error);
  }
}

/** Unlike a session, this also reaches a method that the constructor has bound, or whose name is reserved for objects. */
function invoke(exported: unknown, member: string, args: unknown[] | undefined, ctx: Context): unknown {
  const instance = newEntrypoint(exported, member, ctx);
  if (!(member in Object.getPrototypeOf(instance)) || member in Object.prototype || member === 'fetch' || member === 'connect') throw notImplemented(member);
  return args ? (instance[member] as (...args: unknown[]) => unknown)(...args) : instance[member];
}
