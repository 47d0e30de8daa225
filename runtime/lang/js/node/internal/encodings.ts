// The encodings of Buffer, without loops over bytes. The result is undefined where the buffer package has to do the work: for an
// unknown encoding, for rare input, and for input that is too short to repay a call of the host.
import { host } from '../../host.ts';
import { nodeSettings } from '../../runtime/engine.ts';

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
let wideDecoder: TextDecoder | undefined;

/** A loop over this many bytes costs about as much as a call of the host. */
export const shortLength = 24;

const suitsHost = (length: number): boolean => length > shortLength && nodeSettings?.bytes === true;

/** Returns one name for each encoding. */
export function normalize(encoding: unknown): string {
  if (encoding === undefined) return 'utf8';
  if (encoding === 'utf8' || encoding === 'base64' || encoding === 'hex' || encoding === 'latin1') return encoding;

  const name = typeof encoding === 'string' ? encoding.toLowerCase() : '';
  switch (name) {
    case '':
    case 'utf-8':
      return 'utf8';
    case 'binary':
      return 'latin1';
    case 'ucs2':
    case 'ucs-2':
    case 'utf-16le':
      return 'utf16le';
    default:
      return name;
  }
}

export function bytesOf(text: string, encoding: string): Uint8Array | undefined {
  switch (encoding) {
    case 'utf8':
      return encoder.encode(text);
    case 'hex':
      return fromHex(text);
    case 'base64':
      return fromBase64(text, 'base64') ?? fromBase64(text, 'base64url');
    case 'base64url':
      return fromBase64(text, 'base64url') ?? fromBase64(text, 'base64');
    case 'ascii':
    case 'latin1':
    case 'utf16le':
      // The text reaches the host as UTF-8, which has no lone surrogates.
      return suitsHost(text.length) && text.isWellFormed() ? host<Uint8Array>('bytes.fromText', text, encoding === 'utf16le') : undefined;
    default:
      return undefined;
  }
}

/** Node.js decodes up to the first invalid pair. */
function fromHex(text: string): Uint8Array {
  try {
    return Uint8Array.fromHex(text);
  } catch {
    return Uint8Array.fromHex(text.slice(0, text.search(/[^\da-f]|$/i) & ~1));
  }
}

function fromBase64(text: string, alphabet: 'base64' | 'base64url'): Uint8Array | undefined {
  try {
    return Uint8Array.fromBase64(text, { alphabet });
  } catch {
    return undefined; // Node.js tolerates malformed input, as the package does.
  }
}

export function textOf(bytes: Uint8Array, encoding: string): string | undefined {
  switch (encoding) {
    case 'utf8':
      return decoder.decode(bytes);
    case 'hex':
      return bytes.toHex();
    case 'base64':
      return bytes.toBase64();
    case 'base64url':
      return bytes.toBase64({ alphabet: 'base64url', omitPadding: true });
    case 'ascii':
    case 'latin1':
      return suitsHost(bytes.length) ? host<string>('bytes.toText', bytes, encoding === 'ascii' ? 0x7f : 0xff) : undefined;
    case 'utf16le':
      return fromUTF16(bytes);
    default:
      return undefined;
  }
}

function fromUTF16(bytes: Uint8Array): string | undefined {
  wideDecoder ??= new TextDecoder('utf-16le', { ignoreBOM: true, fatal: true });
  try {
    return wideDecoder.decode(bytes.subarray(0, bytes.length & ~1));
  } catch {
    wideDecoder = undefined; // It may still hold a part of the input.
    return undefined; // Node.js keeps lone surrogates.
  }
}
