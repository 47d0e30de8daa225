// What a program sees of remote objects: stubs, their members, and the promises of calls. All three are proxies of a
// function, whose handlers are the classes in this file.
import { inheritNothing } from '../web/define.ts';
import { currentCaller, withCaller, type Caller } from '../web/stack-trace.ts';
import { newResolvers, untracedThen } from '../runtime/untraced.ts';
import { DurableObject, isExposed, notImplemented, RpcPromise, RpcProperty, RpcStub, RpcTarget, ServiceStub, WorkerEntrypoint } from './classes.ts';

/** The bundler's translation of `using` falls back to the same symbol. */
export const dispose: symbol = Symbol.dispose ?? Symbol.for('Symbol.dispose');
if (!('dispose' in Symbol)) Object.defineProperty(Symbol, 'dispose', { value: dispose });

/** Something whose members can be called. */
export interface Callee {
  /** Calls the member at a path, or reads it if there are no arguments. */
  invoke(path: string[], args: unknown[] | undefined): Result;
}

/** An object on the other side of a session. It is released with its last stub. */
export interface Remote extends Callee {
  retain(): void;
  release(): void;
}

const handlerKey = Symbol('handler');
export const callable = (): void => {};

type Key = string | symbol;

abstract class Handler implements ProxyHandler<object>, Callee {
  abstract invoke(path: string[], args: unknown[] | undefined): Result;
  abstract get(target: object, key: Key): unknown;

  proxy(): object {
    return new Proxy(callable, this);
  }

  apply(_target: object, _this: unknown, args: unknown[]): unknown {
    return this.invoke([], args).proxy();
  }

  set(_target: object, key: Key): boolean {
    throw new TypeError(`Cannot set the property ${String(key)} of a remote object: call a method that does.`);
  }

  protected member(key: Key): unknown {
    if (key === handlerKey) return this;
    if (typeof key === 'symbol' || key === 'toJSON') return undefined;
    return key in Object.prototype ? Reflect.get(Object.prototype, key) : new Member(this, key).proxy();
  }
}

inheritNothing(Handler);

export function handlerOf(value: unknown): Handler | undefined {
  const handler: unknown = typeof value === 'function' && Reflect.get(value, handlerKey);
  return handler instanceof Handler ? handler : undefined;
}

export class Stub extends Handler {
  private disposed = false;

  /** The stub takes over one reference to the remote object. */
  constructor(readonly remote: Remote) {
    super();
  }

  get(_target: object, key: Key): unknown {
    if (key === 'then') return undefined;
    if (key === dispose) return () => this.dispose();
    return key === 'dup' ? () => this.duplicate().proxy() : this.member(key);
  }

  getPrototypeOf(): object {
    return RpcStub.prototype;
  }

  invoke(path: string[], args: unknown[] | undefined): Result {
    return this.disposed ? new Result().reject(usedAfterDisposal()) : this.remote.invoke(path, args);
  }

  duplicate(): Stub {
    if (this.disposed) throw usedAfterDisposal();
    this.remote.retain();
    return new Stub(this.remote);
  }

  dispose(): void {
    if (this.disposed) return;
    this.disposed = true;
    this.remote.release();
  }
}

const usedAfterDisposal = (): Error => new Error('RPC stub used after being disposed.');

const isPromiseMethod = (key: Key): key is 'then' | 'catch' | 'finally' => key === 'then' || key === 'catch' || key === 'finally';

/** A member of a remote object. Calling it calls the method, and awaiting it reads the property. */
export class Member extends Handler {
  constructor(private readonly owner: Callee, protected readonly name: string) {
    super();
  }

  getPrototypeOf(): object {
    return RpcProperty.prototype;
  }

  has(target: object, key: Key): boolean {
    return isPromiseMethod(key) || key in target;
  }

  get(target: object, key: Key): unknown {
    if (!isPromiseMethod(key)) return this.member(key);
    return (...args: unknown[]) => (this.invoke([], undefined).get(target, key) as (...args: unknown[]) => unknown)(...args);
  }

  invoke(path: string[], args: unknown[] | undefined): Result {
    return this.owner.invoke(path.length === 0 ? [this.name] : [this.name, ...path], args);
  }
}

/** The outcome of a call. Its promise is only created on demand, so a failure that nobody awaits is not reported. */
export class Result extends Handler {
  /** Sends calls on the result before it has arrived. */
  declare pipeline: ((path: string[], args: unknown[]) => Result) | undefined;
  caller: Caller = currentCaller();
  declare protected state: 'resolved' | 'rejected' | undefined;
  declare private value: unknown;
  declare private waiting: PromiseWithResolvers<unknown> | undefined;

  get promise(): Promise<unknown> {
    if (this.state) return this.state === 'resolved' ? Promise.resolve(this.value) : Promise.reject(this.value);
    return (this.waiting ??= newResolvers()).promise;
  }

  getPrototypeOf(): object {
    return RpcPromise.prototype;
  }

  has(target: object, key: Key): boolean {
    return isPromiseMethod(key) || key in target;
  }

  resolve(value: unknown): this {
    this.state = 'resolved';
    this.value = value;
    this.waiting?.resolve(value);
    return this;
  }

  reject(error: unknown): this {
    this.state = 'rejected';
    this.value = withCaller(error, this.caller);
    this.waiting?.reject(error);
    return this;
  }

  get(_target: object, key: Key): unknown {
    if (key === 'then') return (resolved?: () => unknown, rejected?: () => unknown) => untracedThen(this.promise, resolved, rejected);
    if (isPromiseMethod(key)) return (callback: () => void) => (key === 'catch' ? this.promise.catch(callback) : this.promise.finally(callback));
    return key === dispose ? () => void this.promise.then(disposeOf, callable) : this.member(key);
  }

  invoke(path: string[], args: unknown[] | undefined): Result {
    if (!this.state && args && this.pipeline) return this.pipeline(path, args);
    const result = new Result();
    if (this.state === 'rejected') return result.reject(this.value);
    // An async function runs at once, so a call on a result that has arrived keeps its place among the others.
    const outcome = this.state ? (async () => follow(this.value, path, args))() : this.promise.then((value) => follow(value, path, args));
    outcome.then((value) => result.resolve(value), (error) => result.reject(error));
    return result;
  }
}

/** Calls the disposer of a value, if it has one. */
export function disposeOf(value: unknown): void {
  (value as Record<symbol, (() => void) | undefined> | null | undefined)?.[dispose]?.();
}

const reserved = new Set(['fetch', 'connect', 'alarm', 'webSocketMessage', 'webSocketClose', 'webSocketError', 'dup', 'constructor']);

/** Is Reflect.apply at half the cost. */
const apply = Function.prototype.call.bind(Function.prototype.apply) as typeof Reflect.apply;

/** Is follow for the instance with which a session begins: a Durable Object or a WorkerEntrypoint. */
export function invokeInstance(object: object, path: string[], args: unknown[] | undefined): unknown {
  const name = path[0];
  if (reserved.has(name)) throw new TypeError(`'${name}' is a reserved method and cannot be called over RPC.`);
  if (!args || path.length > 1 || !isExposed(object, name)) return follow(object, path, args);
  const member = (object as Record<string, unknown>)[name];
  if (typeof member !== 'function') throw new TypeError(`"${name}" is not a function.`);
  return apply(member, object, args);
}

/** Calls the member of a local value at a path, or reads it if there are no arguments. */
export function follow(value: unknown, path: string[], args: unknown[] | undefined): unknown {
  let owner: unknown;
  for (let i = 0; ; i++) {
    const handler = handlerOf(value);
    if (handler && i === path.length && !args) return value;
    // A stub that a method has returned is disposed, but the calls that were sent ahead must still reach its object.
    if (handler) return (handler instanceof Stub ? handler.remote : handler).invoke(path.slice(i), args).promise;
    if (i === path.length) break;
    owner = value;
    value = memberOf(owner, path[i]);
  }
  if (typeof value === 'function') return args ? Reflect.apply(value, owner, args) : isTarget(owner) || owner instanceof ServiceStub ? value.bind(owner) : value;
  if (args) throw new TypeError(path.length === 0 ? 'The RPC receiver is not a function.' : `"${path.join('.')}" is not a function.`);
  return value;
}

const isTarget = (value: unknown): value is object => value instanceof DurableObject || value instanceof RpcTarget || value instanceof WorkerEntrypoint;

export const isPlainObject = (value: unknown): value is object => typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;

function memberOf(owner: unknown, name: string): unknown {
  // The stub of an object or a service forwards every name.
  if (owner instanceof ServiceStub && !(name in Object.prototype)) return Reflect.get(owner, name);
  const exposed = isTarget(owner) ? isExposed(owner, name) : (typeof owner === 'function' || isPlainObject(owner)) && Object.hasOwn(owner, name);
  if (!exposed) throw notImplemented(name);
  return (owner as Record<string, unknown>)[name];
}
