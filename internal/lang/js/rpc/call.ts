// Both sides of a call to an object or a service. Most calls pass only data, and need no Session, which would double their cost.
// Such a call is ".METHOD\nARGUMENTS", and its answer "=RESULT". Either side continues with a Session when it needs one,
// in which the call has the ID 1.
import type { ByteParts } from '../host.ts';
import { decode, encode } from '../platform/clone.ts';
import type { Message, Receiver } from '../runtime/channel.ts';
import { holdEventUntil } from '../runtime/event-scope.ts';
import { untraced } from '../runtime/untraced.ts';
import { ignore } from '../web/source.ts';
import { currentCaller } from '../web/stack-trace.ts';
import { maxInlineBytes } from './attachments.ts';
import type { Link } from './link.ts';
import { callMain, Session, type Main } from './session.ts';
import { callable, dispose, Member, Result } from './stub.ts';

const byReference = Symbol('by reference');
let inlineBytes = 0;
const onlyData = {
  replace(): never {
    throw byReference;
  },
  attach(contents: Uint8Array | string): undefined {
    if ((inlineBytes += contents.length) > maxInlineBytes) throw byReference;
  },
};

/** Returns "" if the value needs a Session, which also reports the values that cannot be sent at all. */
function encodeData(value: unknown): string {
  inlineBytes = 0;
  try {
    return encode(value, onlyData);
  } catch {
    return '';
  }
}

const noArguments = encode([]);
const nothingToDispose = { value: ignore, configurable: true, writable: true };

/** Begins a call with its first message. */
export type Open<Target> = (target: Target, first: Message | ByteParts, receiver: Receiver) => Link;

/** Returns a method or property of a target. Here and below, a literal costs a fraction of a derived class's constructor. */
export function remoteMember<Target>(open: Open<Target>, target: Target, name: string): object {
  return new Proxy(callable, { __proto__: RemoteMember.prototype, open, target, name } as ProxyHandler<object>);
}

class RemoteMember extends Member {
  declare private readonly open: Open<unknown>;
  declare private readonly target: unknown;

  apply(_target: object, _this: unknown, args: unknown[]): unknown {
    const { name } = this;
    const text = name.includes('\n') ? '' : args.length === 0 ? noArguments : encodeData(args);
    if (!text) return this.invoke([], args).proxy();
    const call = { __proto__: DataCall.prototype, caller: currentCaller() } as unknown as DataCall;
    try {
      call.link = this.open(this.target, `.${name}\n${text}`, call);
    } catch (error) {
      call.reject(error);
    }
    return new Proxy(callable, call);
  }

  invoke(path: string[], args: unknown[] | undefined): Result {
    return callMain((first, receiver) => this.open(this.target, first, receiver), [this.name, ...path], args);
  }
}

class DataCall extends Result {
  declare link: Link;

  message(data: Message, last: boolean): void {
    if (data[0] !== '=') return this.startSession().message(data, last);
    const value = decode((data as string).slice(1));
    this.resolve(typeof value === 'object' && value !== null ? Object.defineProperty(value, dispose, nothingToDispose) : value);
  }

  close(error: Error | undefined): void {
    this.startSession().close(error);
  }

  invoke(path: string[], args: unknown[] | undefined): Result {
    if (args && !this.state && !this.pipeline) this.startSession();
    return super.invoke(path, args);
  }

  private startSession(): Session {
    const session = new Session(this.link);
    session.adoptCall(this);
    return (this.link.receiver = session);
  }
}

/** Answers the first message of a link. */
export function serveCall(main: Main, first: Message, link: Link): void {
  if (first[0] !== '.') return (link.receiver = new Session(link, main)).message(first, false);
  const at = (first as string).indexOf('\n');
  let outcome: unknown;
  try {
    const args = first.slice(at + 1) as string;
    outcome = main.invoke([first.slice(1, at) as string], args === noArguments ? [] : (decode(args) as unknown[]));
    if (typeof (outcome as Promise<unknown> | undefined)?.then !== 'function' && sendData(link, outcome)) return;
  } catch (error) {
    outcome = Promise.reject(error);
  }
  const promise = Promise.resolve(outcome);
  holdEventUntil(promise);
  let session: Session | undefined;
  const startSession = (): Session => {
    if (!session) (link.receiver = session = new Session(link, main)).adoptAnswer(promise);
    return session;
  };
  link.receiver = { message: (data, last) => startSession().message(data, last), close: (error) => startSession().close(error) };
  void untraced(() => promise.then((value) => void (session || sendData(link, value) || startSession()), () => void startSession()));
}

/** Sends a result and returns true, unless it needs a Session. That sends a Uint8Array as it is. */
function sendData(link: Link, value: unknown): boolean {
  const text = typeof value === 'object' && value !== null && (value instanceof Uint8Array || dispose in value) ? '' : encodeData(value);
  if (text) link.send(`=${text}`, true);
  return text !== '';
}
