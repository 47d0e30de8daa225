// Large byte strings and texts travel beside the JSON of an RPC message. In base64 they would take several times their size in
// memory, and could not reach the size limit of a message.
//
// Such a message is binary: four zero bytes, the attachments, the message's text, a Directory as JSON, and the length of that
// as a little-endian uint32. Programs of earlier releases cannot read it, so smaller values keep the text form.
import { ByteParts, encodeText } from '../host.ts';
import type { Bytes } from '../web/source.ts';

/** The size of each attachment and of the message's text. A negative number stands for UTF-8. */
type Directory = number[];

/** Byte strings and long texts stay in the JSON up to this total size. */
export const maxInlineBytes = 4 << 20;
/** The limit of a channel (socket.MaxMessage). */
const maxMessageBytes = 32 << 20;
const fieldSize = 4;
/** Texts are converted in pieces, because the engine needs several times their size for that. */
const pieceSize = 1 << 18;

const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/** Collects the attachments of one message. */
export class Attachments {
  private readonly items: (Uint8Array | string)[] = [];
  private total = 0;

  /** See EncodeOptions.attach. */
  add(contents: Uint8Array | string): number | undefined {
    this.total += contents.length;
    if (this.total <= maxInlineBytes || (typeof contents === 'string' && !contents.isWellFormed())) return undefined;
    return this.items.push(contents) - 1;
  }

  /** Returns the message for a text. It refers to the bytes of the attachments, so it must be sent at once. */
  pack(text: string): string | ByteParts {
    if (this.items.length === 0) return text;
    const parts: Uint8Array[] = [new Uint8Array(fieldSize)];
    const directory: Directory = [...this.items, text].map((item) => (typeof item === 'string' ? -appendText(parts, item) : (parts.push(item), item.length)));
    const index = encodeText(JSON.stringify(directory));
    const message = new ByteParts([...parts, index, new Uint8Array(Uint32Array.of(index.length).buffer)]);
    if (message.length > maxMessageBytes) {
      throw new Error(`Serialized RPC arguments or return values are limited to 32MiB, but the size of this value was: ${message.length} bytes.`);
    }
    return message;
  }
}

/** Returns the number of bytes that it has appended. */
function appendText(parts: Uint8Array[], text: string): number {
  let size = 0;
  for (let at = 0, end: number; at < text.length; at = end) {
    end = at + pieceSize;
    if ((text.charCodeAt(end) & 0xfc00) === 0xdc00) end++; // keeps a surrogate pair together
    size += parts[parts.push(encodeText(text.slice(at, end))) - 1].length;
  }
  return size;
}

/** Reverses pack. It uses up the message's buffer. */
export function unpack(message: Bytes): { text: string; attached: (ArrayBuffer | string)[] } {
  const end = message.length - fieldSize;
  const indexSize = new DataView(message.buffer).getUint32(end, true);
  const directory = JSON.parse(decoder.decode(message.subarray(end - indexSize, end))) as Directory;
  const largest = directory.reduce((best, size, i) => (size > directory[best] ? i : best), 0);
  let at = fieldSize;
  const ranges = directory.map((size) => message.subarray(at, (at += Math.abs(size))));
  const attached = ranges.map((bytes, i) => (directory[i] < 0 ? decodeText(bytes) : i === largest ? '' : bytes.slice().buffer));
  if (directory[largest] >= 0) { // It takes over the buffer, which saves a copy.
    const { byteOffset, length } = ranges[largest];
    attached[largest] = message.copyWithin(0, byteOffset, byteOffset + length).buffer.transfer(length);
  }
  return { text: attached.pop() as string, attached };
}

function decodeText(bytes: Bytes): string {
  let text = '';
  for (let at = 0, end: number; at < bytes.length; at = end) {
    for (end = at + pieceSize; (bytes[end] & 0xc0) === 0x80; ) end++; // keeps the bytes of a character together
    text += decoder.decode(bytes.subarray(at, end));
  }
  return text;
}
