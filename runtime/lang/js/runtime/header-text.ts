// Converts header values between bytes and text where the host does not (runtime/abi/wasihttp/engineheaders.go). A binary
// string has one character for each byte, which is also how the Fetch standard presents a value. Workers use UTF-8.
import { config } from '../platform/config.ts';
import { encoder } from '../web/source.ts';

const nonASCII = /[^\0-\x7f]/;

export const binaryString = (bytes: Uint8Array): string => Array.from(bytes, (byte) => String.fromCharCode(byte)).join('');

/** Returns the text of a binary string. A value that is not UTF-8 is read as Latin-1. */
export function decodeHeader(binary: string): string {
  try {
    return config.utf8Headers ? decodeURIComponent(escape(binary)) : binary;
  } catch {
    return binary;
  }
}

/** Returns a binary string. Latin-1 is used if it is possible, and the program does not expect UTF-8. */
export function encodeHeader(text: string): string {
  return (config.utf8Headers ? nonASCII : /[^\0-\xff]/).test(text) ? binaryString(encoder.encode(text)) : text;
}
