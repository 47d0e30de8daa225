// The engine's TextEncoder.encode costs seven times as much for each character as its encodeInto.
import { define } from './define.ts';

const { encode, encodeInto } = TextEncoder.prototype;

/** A shorter text does not repay the further calls. For a longer one, the temporary buffers could exceed the memory limit. */
const enum Length { Min = 512, Max = 2 << 20 }

define(TextEncoder.prototype, {
  encode(this: TextEncoder, text = ''): Uint8Array {
    if (typeof text !== 'string' || text.length < Length.Min || text.length > Length.Max) return encode.call(this, text);
    const first = new Uint8Array(text.length);
    const { read, written } = encodeInto.call(this, text, first);
    if (read === text.length) return first; // It is ASCII.
    const rest = new Uint8Array((text.length - read) * 3);
    const all = new Uint8Array(written + encodeInto.call(this, text.slice(read), rest).written);
    all.set(first);
    all.set(new Uint8Array(rest.buffer, 0, all.length - written), written);
    return all;
  },
});
