// The base classes of cloudflare:workers whose instances can be called remotely.
import { entrypointClass } from '../platform/entry.ts';
import type { Context } from '../runtime/dispatch.ts';
import type { Env } from '../runtime/env.ts';

/** An instance of a subclass is passed by reference: the receiver gets a stub. */
export class RpcTarget {}

export class DurableObject {
  constructor(readonly ctx: unknown, readonly env: Env) {}
}

export class WorkerEntrypoint {
  static readonly [entrypointClass] = true;

  constructor(readonly ctx: Context, readonly env: Env) {}
}

export class WorkflowEntrypoint {
  constructor(readonly ctx: Context, readonly env: Env) {}
}

/** The value of ctx.exports: a binding for each Workflow and class of Durable Objects, and a stub for each entry point. */
export const loopback: Record<string, unknown> = {};

/** session.ts registers here, because it imports this module. */
export const rpc: { createStub?(target: unknown): RpcStub } = {};

export class RpcStub {
  constructor(target: unknown) {
    return rpc.createStub!(target);
  }
}

function illegalConstructor(): never {
  throw new TypeError('Illegal constructor');
}

/** The result of a call to a remote object. Libraries use this class and the next two to recognize remote values. */
export class RpcPromise {
  constructor() {
    illegalConstructor();
  }
}

/** A member of a remote object. */
export class RpcProperty extends Function {
  constructor() {
    super(illegalConstructor());
  }
}

/** A service binding, or the stub of a Durable Object. */
export class ServiceStub {
  constructor() {
    illegalConstructor();
  }
}

const { hasOwn, prototype: objectPrototype } = Object;

/** Reports whether callers may use a member of a class instance. Its own properties, such as env, stay private. */
export function isExposed(instance: object, name: string): boolean {
  return name in instance && !hasOwn(instance, name) && !(name in objectPrototype);
}

export function notImplemented(name: string): TypeError {
  return new TypeError(`The RPC receiver does not implement the method "${name}".`);
}
