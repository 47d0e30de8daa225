// The RPC of functions with the defaults of 0.5 or earlier, which passes only data: one request with the arguments as JSON.
import { notImplemented, RpcProperty } from '../rpc/classes.ts';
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

/** Returns a remote member, which can be called as a method or awaited as a property. */
export function dataMember(binding: Binding, member: string): unknown {
  const then: Promise<unknown>['then'] = (resolve, reject) => callWithData(binding, member).then(resolve, reject);
  // oxlint-disable-next-line no-thenable -- awaiting the member reads the remote property
  const method = Object.assign((...args: unknown[]) => callWithData(binding, member, args), { then });
  return Object.setPrototypeOf(method, RpcProperty.prototype);
}

/** Stands for such a function in a session within the caller. */
export function dataCallee(binding: Binding): Main {
  return {
    failed: ignore,
    async invoke([member, ...rest], args) {
      try {
        return rest.length === 0 ? await callWithData(binding, member, args) : follow(await callWithData(binding, member), rest, args);
      } catch (error) {
        if (!(error instanceof Error) || error.name !== 'DataCloneError') throw error;
        throw new DOMException(`${error.message}; to pass those, deploy ${binding.resource} with compatibility = "0.6"`, error.name);
      }
    },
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
