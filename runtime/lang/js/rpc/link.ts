// A link carries the messages of one session. It is a channel to a Durable Object (runtime/channel.ts), a request to another
// function (frames.ts), or a pair within the program.
import { ByteParts, concatBytes } from '../host.ts';
import { bindFrame } from '../runtime/async-context.ts';
import type { Message, Receiver } from '../runtime/channel.ts';
import type { Bytes } from '../web/source.ts';

export interface Link {
  receiver?: Receiver;
  send(message: Message | ByteParts, last: boolean): unknown;
  close(): void;
}

/** ByteParts refer to the program's own buffers, so a link that sends later needs a copy. */
export const copyOf = (message: Message | ByteParts): Message => (message instanceof ByteParts ? (concatBytes(message.parts) as Bytes) : message);

/** One end of a pair. It receives in the async context in which it was created. */
export class LocalLink implements Link {
  receiver: Receiver | undefined;
  private readonly deliver = bindFrame((event: (receiver: Receiver) => void) => event(this.receiver!));

  constructor(private peer?: LocalLink) {
    if (peer) peer.peer = this;
  }

  send(message: Message | ByteParts, last: boolean): void {
    const copy = copyOf(message);
    this.post((receiver) => receiver.message(copy, last), last);
  }

  close(): void {
    this.post((receiver) => receiver.close(undefined), true);
  }

  private post(event: (receiver: Receiver) => void, last: boolean): void {
    const { peer } = this;
    if (last) this.peer = undefined;
    queueMicrotask(() => {
      if (peer?.peer) peer.deliver(event);
    });
  }
}
