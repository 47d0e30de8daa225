// The messages of a session in the bodies of one HTTP request and its response, which are open at the same time. Each message
// has a byte of Flags, its length as a little-endian uint32, and its content. The caller closes the session by ending its body.
import { encodeText } from '../host.ts';
import type { Message } from '../runtime/channel.ts';
import { decoder, type Bytes, type Source } from '../web/source.ts';
import { maxMessageBytes, tooLarge } from './attachments.ts';

/** Nodes recognize a session by this Content-Type (internal/reqctx). */
export const sessionType = 'application/vnd.perigee.rpc';

const enum Flags { Text = 1, Last = 2 }

const headSize = 5;
/** A longer message follows its head in a chunk of its own, which saves a copy. */
const maxCopiedBytes = 32 << 10;
/** A text of this length is never longer than that in UTF-8. */
export const maxShortText = 10 << 10;

/** Returns the chunks for a message. */
export function frame(message: Message, last: boolean): Bytes[] {
  const content = typeof message === 'string' ? (encodeText(message) as Bytes) : message;
  if (content.length > maxMessageBytes) throw tooLarge(content.length);
  const isShort = content.length <= maxCopiedBytes;
  const head = new Uint8Array(isShort ? headSize + content.length : headSize);
  head[0] = (typeof message === 'string' ? Flags.Text : 0) | (last ? Flags.Last : 0);
  new DataView(head.buffer).setUint32(1, content.length, true);
  if (isShort) head.set(content, headSize);
  return isShort ? [head] : [head, content];
}

/** A body that is sent while it is written. It needs no flow control, because the reader of a stream asks for each piece. */
export class Outbox implements Source {
  private readonly chunks: Bytes[] = [];
  private ended = false;
  private wake: (() => void) | undefined;

  write(chunks: Bytes[]): void {
    if (!this.ended) this.chunks.push(...chunks);
    this.wake?.();
  }

  end(): void {
    this.ended = true;
    this.wake?.();
  }

  async read(): Promise<Bytes | null> {
    if (this.chunks.length === 0 && !this.ended) await new Promise<void>((resolve) => (this.wake = resolve));
    return this.chunks.shift() ?? null;
  }

  cancel(): void {
    this.chunks.length = 0;
    this.end();
  }
}

export class FrameReader {
  private rest: Bytes = new Uint8Array(0);

  constructor(private readonly source: Source) {}

  /** Returns undefined at the end of the body. */
  async next(): Promise<[data: Message, last: boolean] | undefined> {
    const head = new Uint8Array(headSize);
    let into = head;
    for (let at = 0; at < into.length; ) {
      const chunk = this.rest.length > 0 ? this.rest : await this.source.read();
      if (!chunk && into === head && at === 0) return undefined;
      if (!chunk) throw new Error('an RPC message is incomplete');
      const piece = chunk.subarray(0, into.length - at);
      this.rest = chunk.subarray(piece.length);
      into.set(piece, at);
      at += piece.length;
      if (into !== head || at < headSize) continue;
      const length = new DataView(head.buffer).getUint32(1, true);
      if (length > maxMessageBytes) throw tooLarge(length);
      into = new Uint8Array(length);
      at = 0;
    }
    return [head[0] & Flags.Text ? decoder.decode(into) : into, (head[0] & Flags.Last) !== 0];
  }
}
