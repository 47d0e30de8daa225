// Stands for runtime/channel.ts: the caller's end of a channel to a Durable Object, which runs in WebAssembly. The node's side,
// with a description of the protocol, is runtime/host/mailbox/bridge.go.
import { Buffer } from 'node:buffer';
import { waitUntil as keepAlive } from 'workerd:workers';
import type { ByteParts } from '../host.ts';
import { copyOf } from '../rpc/link.ts';
import type { Message, Receiver, Target } from '../runtime/channel.ts';
import { closeError, normalClose } from '../runtime/close-error.ts';
import { ignore } from '../web/source.ts';
import { inTurn } from './blobs.ts';
import { callNode } from './fetch.ts';
import { currentRun, type Run } from './run.ts';

/** See mailbox.FrameKind. */
const enum Kind { Call = 1, Fetch = 2, Message = 4, Last = 5, Upgrade = 6, Ack = 7, Close = 8 }
const headSize = 8;

// These stand for the constants of runtime/mailbox.ts.
export const abnormalClose = 1006;
export const textMarker = 0x09090909;

/** The frames of one caller reach the node in order, because each waits until the previous one has been delivered. */
interface Caller {
  id: number;
  delivered: Promise<unknown>;
}

const callers = new WeakMap<Run, Caller>();

function callerOf(run: Run | undefined): Caller {
  const caller = (run && callers.get(run)) ?? { id: Math.ceil(Math.random() * 2 ** 30), delivered: Promise.resolve() };
  if (run) callers.set(run, caller);
  return caller;
}

export class Channel {
  open = true;
  /** Set once the channel is a WebSocket. It takes the place of Receiver.close. */
  closeSocket: ((code: number, reason: string) => void) | undefined;
  /** Resolves when the node sends no further frames. */
  ended!: Promise<void>;
  readonly id = crypto.randomUUID();
  private readonly caller = callerOf(currentRun());
  private room: Promise<unknown> | undefined;
  private resumed: PromiseWithResolvers<void> | undefined;

  constructor(public receiver: Receiver) {}

  async begin(kind: Kind, { className, ...stub }: Target, first: Message | ByteParts): Promise<void> {
    try {
      const response = await this.post(first, { kind, park: kind === Kind.Fetch, code: this.caller.id, request: currentRun()?.id, stub: { class: className, ...stub } });
      await this.receiveFrames(response.body!);
      if (this.open) throw new Error('the connection to the Durable Object was lost');
    } catch (error) {
      this.fail(error as Error);
    }
  }

  /** Always returns false, so the sender of a body awaits writable(). */
  send(data: Message | ByteParts, last = false): boolean {
    if (!this.open) return false;
    this.open = !last;
    this.room = this.post(data, { kind: last ? Kind.Last : Kind.Message }).then((response) => response.arrayBuffer()).catch((error: Error) => this.fail(error));
    return false;
  }

  async writable(): Promise<void> {
    await this.room;
  }

  pause(paused: boolean): void {
    this.resumed?.resolve();
    this.resumed = paused ? Promise.withResolvers() : undefined;
  }

  /** Asks for the messages of a WebSocket, which the node keeps while it may still join the socket to a client. */
  accept(): void {
    this.post('', { kind: Kind.Ack }).catch(ignore);
  }

  close(code = normalClose, reason = ''): void {
    if (!this.open) return;
    this.open = false;
    this.pause(false);
    this.post(reason, { kind: Kind.Close, code }).catch(ignore); // the channel also ends with its connection
  }

  private fail(error: Error): void {
    if (!this.open) return;
    this.close(abnormalClose);
    this.receiver.close(error);
  }

  private post(data: Message | ByteParts, head: object): Promise<Response> {
    const text = typeof data === 'string' || (data as ByteParts).isText;
    const body = copyOf(data);
    const headers = { 'perigee-frame': encodeURIComponent(JSON.stringify({ ...head, channel: this.id, text })) };
    return inTurn(() => this.deliver(body, headers));
  }

  private deliver(body: Message, headers: Record<string, string>): Promise<Response> {
    const posted = this.caller.delivered.then(async () => {
      const response = await callNode('http://object.node.internal/', 'POST', body, headers);
      if (!response.ok) throw new Error(await response.text());
      return response;
    });
    this.caller.delivered = posted.catch(ignore);
    keepAlive(this.caller.delivered);
    return posted;
  }

  private async receiveFrames(body: ReadableStream<Uint8Array>): Promise<void> {
    const frameSize = (bytes: Buffer): number => (bytes.length < headSize ? headSize : headSize + bytes.readUInt32BE(4));
    let parts: Uint8Array[] = [];
    let missing = headSize;

    for await (const chunk of body) {
      parts.push(chunk);
      missing -= chunk.length;
      if (missing > 0) continue;

      let rest = Buffer.concat(parts);
      for (let size = frameSize(rest); size <= rest.length; size = frameSize(rest)) {
        if (this.open) this.receive(rest[0], rest[1] === 1, rest.readUInt16BE(2), rest.subarray(headSize, size));
        rest = rest.subarray(size);
      }
      parts = [rest];
      missing = frameSize(rest) - rest.length;
      await this.resumed?.promise;
    }
  }

  private receive(kind: Kind, isText: boolean, code: number, data: Buffer): void {
    this.open = kind === Kind.Message || kind === Kind.Upgrade;

    if (kind < Kind.Close) {
      const hasAttachments = !this.closeSocket && data.length > 4 && data.readUInt32BE(0) === textMarker;
      this.receiver.message(isText && !hasAttachments ? data.toString() : new Uint8Array(data), !this.open);
    } else if (this.closeSocket) {
      this.closeSocket(code, data.toString());
    } else {
      this.receiver.close(closeError(`${code} ${data.toString()}`));
    }
  }
}

export function openChannel(target: Target, first: Message | ByteParts, receiver: Receiver, isFetch = false): Channel {
  const channel = new Channel(receiver);
  channel.ended = channel.begin(isFetch ? Kind.Fetch : Kind.Call, target, first);
  return channel;
}
