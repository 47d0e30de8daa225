// The "upgrade" event of http.Server, on which ws and other WebSocket servers build. They write the handshake and frames to
// the event's socket, and the host translates between those and the client's connection. The module is bundled for
// programs that contain the constant from which a server computes Sec-WebSocket-Accept.
//perigee:provides 258EAFA5
import { Buffer } from 'node:buffer';
import { Duplex } from 'node:stream';
import { host } from '../../host.ts';
import { chunkSize } from '../../runtime/exchange.ts';
import { abnormalClose, forget, Kind, listen, readNext } from '../../runtime/mailbox.ts';
import { requestOf } from '../../runtime/resident.ts';
import type { Bytes } from '../../web/source.ts';
import { upgrades } from './bridge.ts';
import type { Socket } from './socket.ts';

class UpgradedSocket extends Duplex {
  readonly #handle: number;
  readonly #plain: Socket;

  constructor(handle: number, plain: Socket) {
    super();
    this.#handle = handle;
    this.#plain = plain;
    const { encrypted, remoteAddress, remoteFamily } = plain;
    Object.assign(this, { encrypted, remoteAddress, remoteFamily });
    host('request.hijack', handle);
    listen(handle, (kind, data) => this.#receive(kind, data as Bytes), true);
  }

  #receive(kind: number, data: Bytes): void {
    if (kind === Kind.Bytes) this.push(Buffer.from(data.buffer, data.byteOffset, data.length));
    else if (kind === Kind.Close) this.push(null);
  }

  override _read(): void {
    readNext(this.#handle);
  }

  override _write(chunk: Buffer, _encoding: BufferEncoding, done: (error?: Error) => void): void {
    // Frames are never held back. The host would not see them pile up, and could not close the socket of a slow reader.
    try {
      for (let at = 0; at < chunk.length; at += chunkSize) host('stream.write', this.#handle, chunk.subarray(at, at + chunkSize), false);
    } catch (error) {
      return done(error as Error);
    }
    done();
  }

  override _final(done: () => void): void {
    host('stream.close', this.#handle, abnormalClose, '');
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    host('stream.close', this.#handle, abnormalClose, '');
    forget(this.#handle);
    done(error);
  }

  address(): object {
    return this.#plain.address();
  }
}

// The node tunes its own connections, and closes those that are dead.
for (const name of ['ref', 'setKeepAlive', 'setNoDelay', 'setTimeout', 'unref']) {
  Reflect.set(UpgradedSocket.prototype, name, function (this: UpgradedSocket) {
    return this;
  });
}

upgrades.takeOver = (ctx, plain) => {
  const request = requestOf(ctx);
  return request?.isUpgrade ? [new UpgradedSocket(request.handle, plain), Buffer.alloc(0)] : undefined;
};
