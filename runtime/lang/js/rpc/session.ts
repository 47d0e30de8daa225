// The RPC protocol. Each call to an object or a service has a link of its own, and most end with its answer (call.ts).
// A session that passes stubs or streams stays open for their calls, in both directions, until all are disposed.
//
// A text message is a Head as JSON, then a line break and a value from platform/clone.ts. A binary message answers a
// call with a Uint8Array: the call's ID as a little-endian uint32, then the bytes. With a marker in place of the ID, it is a
// message with attachments (attachments.ts). Deployed programs contain their side of the protocol and call each other, so it may
// be extended but never changed.
import { ByteParts } from '../host.ts';
import { decode, encode, type DecodeOptions } from '../platform/clone.ts';
import type { Message, Receiver } from '../runtime/channel.ts';
import { logException } from '../runtime/console.ts';
import { holdEventUntil } from '../runtime/event-scope.ts';
import { inheritNothing } from '../web/define.ts';
import type { Bytes } from '../web/source.ts';
import { Attachments, isMarker, unpack } from './attachments.ts';
import { rpc } from './classes.ts';
import { sendingBlobs } from './blobs.ts';
import { LocalLink, type Link } from './link.ts';
import { dispose, disposeOf, follow, handlerOf, isPlainObject, Result, Stub, type Remote } from './stub.ts';
import { describe, revive, type Description } from './values.ts';

const enum Op {
  /** [id, target, path] with the arguments, or without a value to read a property. */
  Call,
  /** [id, disposer?] with the result. disposer is an export that stands for the result's own disposer. */
  Return,
  /** [id] with the exception. */
  Throw,
  /** [id]: no more calls on that call's result follow. */
  Finish,
  /** [id]: that export has no stubs left. */
  Release,
}

/** A target is the ID of one of the receiver's exports, or the negated ID of a call whose result is meant. */
type Head = [op: Op, id: number, target?: number, path?: string[]];

/** The target that stands for the object with which a session begins. */
const mainObject = 0;
const firstCall = 1;
const idSize = 4;
/** The value of a copy that follows a binary message with attachments. It makes an earlier release fail the call with this text. */
const upgradeNotice = '2["attachment: deploy both functions again to pass a value of this size"]';

type Attached = DecodeOptions['attached'];

/** The object with which a session begins. */
export interface Main {
  invoke(path: string[], args: unknown[] | undefined): unknown;
  /** Learns of each exception that is sent to the caller. */
  failed(error: unknown): void;
}

interface Question {
  result: Result;
  /** For a call on the result of another. */
  base?: Result;
  path: string[];
}

/** A session without a main object belongs to the caller, who closes it when nothing is in use. */
export class Session implements Receiver {
  private readonly questions: Record<number, Question | undefined> = {};
  private readonly answers: Record<number, Promise<unknown> | undefined> = {};
  private lastId = 0;
  /** The number of unfinished calls, exports and imports. */
  private uses = 0;
  declare private exports: Map<number, unknown> | undefined;
  declare private hasImported: boolean | undefined;
  declare private ended: Error | true | undefined;

  constructor(private readonly link: Link, private readonly main?: Main) {
    this.link = sendingBlobs(link);
  }

  call(target: number, path: string[], args: unknown[] | undefined, base?: Result): Result {
    const result = new Result();
    if (this.ended) return result.reject(this.endError());
    const id = ++this.lastId;
    try {
      if (args) this.sendValue([Op.Call, id, target, path], args);
      else this.send([Op.Call, id, target, path]);
    } catch (error) {
      this.use(0);
      return result.reject(error);
    }
    this.expect(id, { result, base, path });
    return result;
  }

  private expect(id: number, question: Question): void {
    this.uses++;
    this.questions[id] = question;
    question.result.pipeline = (path, args) => this.call(-id, path, args, question.result);
  }

  /** Takes over the first call, which has been sent in the short form. */
  adoptCall(result: Result): void {
    this.expect((this.lastId = firstCall), { result, path: [] });
  }

  /** Takes over the answer to that call. */
  adoptAnswer(outcome: Promise<unknown>): void {
    this.uses++;
    this.replyWhenSettled(firstCall, outcome, []);
  }

  message(data: Message, last: boolean): void {
    if (last) this.ended = true;
    if (data[0] === '=') {
      this.settle(firstCall, Op.Return, data.slice(1));
    } else if (typeof data === 'string') {
      const at = data.indexOf('\n');
      if (!data.endsWith(upgradeNotice)) this.receive(JSON.parse(data.slice(0, at)) as Head, data.slice(at + 1));
    } else {
      const id = new DataView(data.buffer, data.byteOffset).getUint32(0, true);
      if (isMarker(id)) {
        const { head, json, attached } = unpack(data);
        this.receive(head as Head, json, attached);
      } else {
        this.settle(id, Op.Return, new Uint8Array(data.copyWithin(0, idSize).buffer.transfer(data.length - idSize)));
      }
    }
    if (last && this.uses > 0) this.abandon();
  }

  private receive(head: Head, text: string, attached?: Attached): void {
    const id = head[1];
    if (head[0] === Op.Call) this.answer(id, head[2]!, head[3]!, text, attached);
    else if (head[0] === Op.Finish) delete this.answers[id];
    else if (head[0] === Op.Release) this.unexport(id);
    else this.settle(id, head[0], text, head[2], attached);
  }

  close(error: Error | undefined): void {
    this.ended = error ?? true;
    this.abandon();
  }

  hasCalls(): boolean {
    return Object.keys(this.questions).length > 0 || Object.keys(this.answers).length > 0;
  }

  hasExports(): boolean {
    return (this.exports?.size ?? 0) > 0;
  }

  private abandon(): void {
    for (const id in this.questions) {
      const { result, base, path } = this.questions[id]!;
      delete this.questions[id];
      // The callee does not wait for calls on a result that has no stubs. They fail in the same way here.
      if (base) base.promise.then((value) => follow(value, path, [])).catch((error) => result.reject(error));
      else result.reject(this.endError());
    }
    this.exports?.forEach((_value, id) => this.unexport(id));
  }

  private endError(): Error {
    return this.ended instanceof Error ? this.ended : new Error('The RPC stub is disconnected, because the request or object that it refers to has ended.');
  }

  private send(head: Head, value = '', last = false): void {
    this.transmit(`${JSON.stringify(head)}\n${value}`, last);
  }

  private transmit(message: Message | ByteParts, last: boolean): void {
    if (this.ended) return;
    this.link.send(message, last);
    if (last) this.ended = true;
  }

  private use(change: number): void {
    if ((this.uses += change) > 0 || this.main || this.ended) return;
    this.ended = true;
    this.link.close();
  }

  private settle(id: number, op: Op, content: string | Bytes, disposer?: number, attached?: Attached): void {
    const { result } = this.questions[id]!;
    delete this.questions[id];
    const stubs = disposer ? [new Stub(this.import(disposer))] : [];
    try {
      const value = typeof content === 'string' ? this.decode(content, stubs, attached) : content;
      if (op === Op.Throw) throw Object.assign(value as Error, { remote: true });
      if (typeof value === 'object' && value !== null) {
        Object.defineProperty(value, dispose, { value: () => stubs.forEach((stub) => stub.dispose()), configurable: true, writable: true });
      }
      result.resolve(value);
    } catch (error) {
      result.reject(error);
    }
    this.use(-1);
    if (!this.ended) this.send([Op.Finish, id]);
  }

  private answer(id: number, target: number, path: string[], text: string, attached: Attached): void {
    const stubs: Stub[] = [];
    let outcome: Promise<unknown>;
    this.uses++;
    try {
      const args = text ? (this.decode(text, stubs, attached) as unknown[]) : undefined;
      if (target < 0) outcome = this.answers[-target]!.then((value) => follow(value, path, args));
      else outcome = Promise.resolve(target === mainObject ? this.main!.invoke(path, args) : follow(this.exports!.get(target), path, args));
    } catch (error) {
      outcome = Promise.reject(error);
    }
    if (target === mainObject) holdEventUntil(outcome);
    this.replyWhenSettled(id, outcome, stubs);
  }

  /** Afterwards it disposes the stubs among the call's arguments. */
  private replyWhenSettled(id: number, outcome: Promise<unknown>, stubs: Stub[]): void {
    const finish = (reply: (id: number, value: unknown, last: boolean) => void, value: unknown): void => {
      const last = this.uses === 1 && this.main !== undefined && !this.hasImported;
      try {
        reply.call(this, id, value, last);
      } catch (error) {
        this.replyError(id, error, last);
      }
      for (let i = 0; i < stubs.length; i++) stubs[i].dispose();
      this.use(-1);
    };
    (this.answers[id] = outcome).then((value) => finish(this.reply, value), (error) => finish(this.replyError, error));
  }

  private reply(id: number, value: unknown, last: boolean): void {
    if (value instanceof Uint8Array && Object.getPrototypeOf(value) === Uint8Array.prototype) {
      const message = new ByteParts([new Uint8Array(Uint32Array.of(id).buffer), value]);
      if (!this.ended) this.link.send(message, last && !this.exports);
      return;
    }
    const returned: Stub[] = [];
    this.sendValue([Op.Return, id], value, last, returned);
    for (let i = 0; i < returned.length; i++) returned[i].dispose(); // the caller owns them now
    if (this.ended && this.exports) this.abandon();
  }

  private replyError(id: number, error: unknown, last: boolean): void {
    this.main?.failed(error);
    this.send([Op.Throw, id], encodeError(error), last && !this.exports);
  }

  /** Sends a value, and exports what it passes by reference. The stubs that it contains are added to the list. */
  private sendValue(head: Head, value: unknown, last = false, stubs?: Stub[]): void {
    const before = this.lastId;
    const attachments = new Attachments();
    const replace = (object: object): unknown => {
      const handler = handlerOf(object);
      if (handler instanceof Stub) stubs?.push(handler);
      return describe(object, (exported) => this.export(exported));
    };
    try {
      const text = encode(value, { replace, attach: (contents) => attachments.add(contents) });
      if (head[0] === Op.Return && isPlainObject(value) && dispose in value) head.push(this.export(value));
      const message = attachments.pack(head, text);
      last &&= !this.exports;
      // Elsewhere the notice could end a session that is still needed, because the channel limits its unread bytes.
      const needsNotice = typeof message !== 'string' && !message.isText && (last || (head[0] === Op.Call && head[2] === mainObject));
      this.transmit(message, last && !needsNotice);
      if (needsNotice) this.send(head, upgradeNotice, last);
    } catch (error) {
      for (let id = before + 1; id <= this.lastId; id++) this.unexport(id);
      throw error;
    }
  }

  private decode(text: string, stubs: Stub[], attached: Attached): unknown {
    return decode(text, { revive: (description: Description) => revive(description, (id) => this.import(id), stubs), attached });
  }

  export(value: unknown): number {
    this.uses++;
    (this.exports ??= new Map()).set(++this.lastId, value);
    return this.lastId;
  }

  private unexport(id: number): void {
    const value = this.exports?.get(id);
    if (!this.exports?.delete(id)) return;
    try {
      disposeOf(value);
    } catch (error) {
      logException(error);
    }
    this.use(-1);
  }

  import(id: number): Remote {
    let references = 1;
    this.hasImported = true;
    this.uses++;
    return {
      invoke: (path, args) => this.call(id, path, args),
      retain: () => void references++,
      release: () => {
        if (--references > 0) return;
        this.send([Op.Release, id]);
        this.use(-1);
      },
    };
  }
}

inheritNothing(Session);

/** An exception always arrives as an object, even if it has properties that cannot be sent. */
function encodeError(error: unknown): string {
  try {
    return encode(typeof error === 'object' && error !== null ? error : new Error(String(error)), { instances: true });
  } catch {
    const { name = 'Error', message = 'the exception cannot be serialized' } = error as Error;
    return encode(Object.assign(new Error(message), { name: `${name}` }));
  }
}

/** Calls the object at the other end of the link that open returns for the first message. */
export function callMain(open: (first: Message | ByteParts, receiver: Receiver) => Link, path: string[], args: unknown[] | undefined): Result {
  let link: Link | undefined;
  const session: Session = new Session({
    send: (message, last) => (link ? link.send(message, last) : (link = open(message, session))),
    close: () => link?.close(),
  });
  return session.call(mainObject, path, args);
}

/** Returns a stub for an object of this program. Its calls copy their values and are asynchronous, like all others. */
function localStub(target: unknown): object {
  if (typeof target !== 'function' && (typeof target !== 'object' || target === null)) throw new TypeError('RpcStub can only wrap objects and functions.');
  const near = new LocalLink();
  const far = new LocalLink(near);
  const caller = (near.receiver = new Session(near));
  const callee = (far.receiver = new Session(far, { invoke() {}, failed() {} }));
  return new Stub(caller.import(callee.export(target))).proxy();
}

rpc.createStub = localStub;
