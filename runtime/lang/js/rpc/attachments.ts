// Large byte strings and texts are written into an RPC message in pieces, and read from its bytes in pieces. As parts of one
// JSON string, they would take several times their size in memory.
//
// Such a message has a marker of four bytes, a head whose fifth element is a Directory, a line break and the value. It has
// one of two forms. Form.Text is an ordinary text message to the programs of earlier releases, which skip the marker as white
// space and ignore the directory. Form.Binary has the attachments without base64 and escapes. Those programs cannot read it,
// so it is used only for a value that would exceed the size limit as text.
import { ByteParts, encodeText } from '../host.ts';
import { textMarker } from '../runtime/mailbox.ts';
import type { Bytes } from '../web/source.ts';

/** The byte of which the marker consists. */
const enum Form { Binary = 0, Text = 9 }

/** For each attachment: the size of the JSON before it, and its own size, or for a text the sizes of its pieces. */
type Directory = [before: number, size: number | number[]][];

/** Byte strings and long texts stay in the JSON up to this total size. */
export const maxInlineBytes = 4 << 20;
/** The limit of a channel (socket.MaxMessage). */
export const maxMessageBytes = 32 << 20;
const markerSize = 4;
/** A multiple of 3 and 4, so that each piece of base64 stands alone. */
const pieceSize = 3 << 16;
/** Stands for an attachment in the JSON, which otherwise has arrays in place of the program's objects. */
const hole = { '\0': 0 };

const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/** Collects the attachments of one message. */
export class Attachments {
  private readonly items: (Uint8Array | string)[] = [];
  private total = 0;

  /** See EncodeOptions.attach. */
  add(contents: Uint8Array | string): object | undefined {
    this.total += contents.length;
    if (this.total <= maxInlineBytes || (typeof contents === 'string' && !contents.isWellFormed())) return undefined;
    this.items.push(contents);
    return hole;
  }

  /** Returns the message for an encoded value. It may refer to the bytes of the attachments, so it must be sent at once. */
  pack(head: unknown[], json: string): string | ByteParts {
    if (this.items.length === 0) return `${JSON.stringify(head)}\n${json}`;
    const gaps = json.split(JSON.stringify(hole));
    const leastText = this.items.reduce((size, item) => size + (typeof item === 'string' ? item.length : (item.length * 4) / 3), 0);
    const text = leastText <= maxMessageBytes ? this.write(Form.Text, head, gaps) : undefined;
    if (text && text.length <= maxMessageBytes) return text;
    text?.release();
    const binary = this.write(Form.Binary, head, gaps);
    if (binary.length <= maxMessageBytes) return binary;
    throw tooLarge(binary.length);
  }

  private write(form: Form, head: unknown[], gaps: string[]): ByteParts {
    const parts: Uint8Array[] = [];
    const temporary: ArrayBuffer[] = [];
    const append = (bytes: Uint8Array): number => (parts.push(bytes), bytes.length);
    const appendText = (text: string): number => {
      const bytes = encodeText(text);
      temporary.push(bytes.buffer as ArrayBuffer);
      return append(bytes);
    };
    const quote = form === Form.Text ? '"' : '';
    const directory: Directory = this.items.map((item, i) => {
      const before = sum(piecesOf((i > 0 ? quote : '') + gaps[i] + quote).map(appendText));
      if (typeof item === 'string') return [before, piecesOf(item).map((piece) => appendText(quote ? JSON.stringify(piece).slice(1, -1) : piece))];
      if (form === Form.Binary) return [before, append(item)];
      let size = 0;
      for (let at = 0; at < item.length; at += pieceSize) size += appendText(item.subarray(at, at + pieceSize).toBase64());
      return [before, size];
    });
    piecesOf(quote + gaps[this.items.length]).forEach(appendText);
    const line = encodeText(`${JSON.stringify([head[0], head[1], head[2] ?? 0, head[3] ?? 0, directory])}\n`);
    return new ByteParts([new Uint8Array(markerSize).fill(form), line, ...parts], form === Form.Text, temporary);
  }
}

export const tooLarge = (size: number): Error => new Error(`Serialized RPC arguments or return values are limited to 32MiB, but the size of this value was: ${size} bytes.`);

const sum = (sizes: number[]): number => sizes.reduce((total, size) => total + size, 0);

function piecesOf(text: string): string[] {
  const pieces: string[] = [];
  for (let at = 0, end: number; at < text.length; at = end) {
    end = at + pieceSize;
    if ((text.charCodeAt(end) & 0xfc00) === 0xdc00) end++; // keeps a surrogate pair together
    pieces.push(text.slice(at, end));
  }
  return pieces;
}

/** Reports whether the first four bytes of a message, as a number, are a marker. */
export const isMarker = (start: number): boolean => start === Form.Binary || start === textMarker;

/** Reverses pack. The JSON refers to the attachments by their index. It uses up the message's buffer. */
export function unpack(message: Bytes): { head: unknown[]; json: string; attached: (ArrayBuffer | string)[] } {
  const isText = message[0] === (Form.Text as number);
  let at = message.indexOf(10) + 1;
  const take = (size: number): Bytes => message.subarray(at, (at += size));
  const head = JSON.parse(decodeText(message.subarray(markerSize, at))) as unknown[];
  const directory = head.pop() as Directory;
  const quote = isText ? 1 : 0;
  const takeGap = (size: number, first: boolean, last: boolean): string => decodeText(take(size).subarray(first ? 0 : quote, last ? size : size - quote));
  const takePiece = (size: number): string => (isText ? (JSON.parse(`"${decoder.decode(take(size))}"`) as string) : decoder.decode(take(size)));
  let json = '';
  const contents = directory.map(([before, size], i) => {
    json += takeGap(before, i === 0, false) + (typeof size === 'number' ? i : `["Attached",${i}]`);
    return typeof size === 'number' ? take(size) : size.reduce((text, piece) => text + takePiece(piece), '');
  });
  json += takeGap(message.length - at, false, true);
  const ranges = contents.map((item) => (typeof item === 'string' || !isText ? item : decodeBase64InPlace(item)));
  return { head, json, attached: separate(message, ranges) };
}

/** Gives each range of a message its own buffer. The largest takes over that of the message, which saves a copy. */
function separate(message: Bytes, ranges: (Bytes | string)[]): (ArrayBuffer | string)[] {
  let largest: Bytes | undefined;
  for (const range of ranges) if (typeof range !== 'string' && range.length > (largest?.length ?? 0)) largest = range;
  const copies = ranges.map((range) => (typeof range === 'string' ? range : range === largest ? '' : range.slice().buffer));
  if (largest) {
    const { byteOffset, length } = largest;
    copies[ranges.indexOf(largest)] = message.copyWithin(0, byteOffset, byteOffset + length).buffer.transfer(length);
  }
  return copies;
}

function decodeBase64InPlace(bytes: Bytes): Bytes {
  let size = 0;
  for (let at = 0; at < bytes.length; at += pieceSize) size += bytes.subarray(size).setFromBase64(decoder.decode(bytes.subarray(at, at + pieceSize))).written;
  return bytes.subarray(0, size);
}

function decodeText(bytes: Bytes): string {
  let text = '';
  for (let at = 0, end: number; at < bytes.length; at = end) {
    for (end = at + pieceSize; (bytes[end] & 0xc0) === 0x80; ) end++; // keeps the bytes of a character together
    text += decoder.decode(bytes.subarray(at, end));
  }
  return text;
}
