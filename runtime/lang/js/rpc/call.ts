// Both sides of a call to an object or a service. Most calls pass only data, and need no Session, which would double their cost.
// Such a call is ".METHOD\nARGUMENTS", and its answer "=RESULT". Either side continues with a Session when it needs one,
// in which the call has the ID 1.
import type { ByteParts } from '../host.ts';
import { decodeAfter, encode, isPlainNumber, plainMark } from '../platform/clone.ts';
import { asyncContext, type Frame } from '../runtime/async-context.ts';
import type { Message, Receiver } from '../runtime/channel.ts';
import { eventScopes, holdEventUntil } from '../runtime/event-scope.ts';
import { untracedThen } from '../runtime/untraced.ts';
import { inheritNothing } from '../web/define.ts';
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
const plainAnswer = '=' + plainMark;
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
    try {
      const value: unknown = data[1] === plainMark ? JSON.parse((data as string).replace(plainAnswer, '')) : decodeAfter('=', data as string);
      this.resolve(typeof value === 'object' && value !== null ? Object.defineProperty(value, dispose, nothingToDispose) : value);
    } catch (error) {
      this.reject(error);
    }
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

/** Reaches the callers of one transport. Closures for each call would cost as much as five calls. */
export interface Callers<Caller> {
  /** Sends the only message of a link that has not been opened. */
  answer(caller: Caller, text: string): void;
  /** frame is the async context in which the call has arrived. */
  open(caller: Caller, frame: Frame): Link;
}

/**
 * Answers the first message of a link. A result that is only data needs no open link. If the method is still running,
 * serveCall returns a function that opens the link, which must happen before its next message.
 */
export function serveCall<Caller>(main: Main, first: Message, callers: Callers<Caller>, caller: Caller): (() => void) | undefined {
  const { frame } = asyncContext;
  if (first[0] !== '.') return serveSession(main, first, callers.open(caller, frame));
  let outcome: unknown;
  try {
    const known = first.length <= maxKnownLength && knownCalls.get(first);
    outcome = known ? main.invoke(known, []) : parseAndInvoke(main, first as string);
    const text = typeof (outcome as Promise<unknown> | undefined)?.then !== 'function' && encodeResult(outcome);
    if (text) return void callers.answer(caller, text);
  } catch (error) {
    outcome = Promise.reject(error);
  }

  const promise = Promise.resolve(outcome);
  if (eventScopes.startup) holdEventUntil(promise);
  let later: LateAnswer | undefined;
  const listen = (): LateAnswer => (later ??= new LateAnswer(main, callers.open(caller, frame), promise));
  const resolved = (value: unknown): void => {
    if (later?.session) return;
    try {
      const text = encodeResult(value);
      if (!text) listen().startSession();
      else if (later) later.link.send(text, true);
      else callers.answer(caller, text);
    } catch (error) { // no memory for a large result
      listen().startSession(Promise.reject(error));
    }
  };
  void untracedThen(promise, resolved, () => listen().startSession());
  return listen;
}

function serveSession(main: Main, first: Message, link: Link): undefined {
  (link.receiver = new Session(link, main)).message(first, false);
}

/** Receives the messages of the caller while a method is running. */
class LateAnswer implements Receiver {
  declare session: Session | undefined;

  constructor(private readonly main: Main, readonly link: Link, private readonly promise: Promise<unknown>) {
    link.receiver = this;
  }

  message(data: Message, last: boolean): void {
    this.startSession().message(data, last);
  }

  close(error: Error | undefined): void {
    this.startSession().close(error);
  }

  startSession(outcome = this.promise): Session {
    if (this.session) return this.session;
    this.link.receiver = this.session = new Session(this.link, this.main);
    this.session.adoptAnswer(outcome);
    return this.session;
  }
}

inheritNothing(LateAnswer);

/** The paths of earlier calls without arguments, by their message. Looking one up costs a tenth of parsing it. */
const knownCalls = new Map<Message, string[]>();
const maxKnownCalls = 100;
const maxKnownLength = 100;

/** In the engine, split and replace cost half as much as slice. */
function parseAndInvoke(main: Main, message: string): unknown {
  const line = message.split('\n', 1)[0];
  const path = [line.replace('.', '')];
  const head = line + '\n';
  if (message !== head + noArguments) return main.invoke(path, decodeAfter(head, message) as unknown[]);

  if (message.length <= maxKnownLength && knownCalls.size < maxKnownCalls) knownCalls.set(message, path);
  return main.invoke(path, []);
}

/** Returns the answer for a result, or "" if that needs a Session. A Session sends a Uint8Array as it is. */
function encodeResult(value: unknown): string {
  if (typeof value === 'number' && isPlainNumber(value)) return plainAnswer + value;
  const text = typeof value === 'object' && value !== null && (value instanceof Uint8Array || dispose in value) ? '' : encodeData(value);
  return text && '=' + text;
}
