// Encodes and parses forms (RFC 7578 and https://html.spec.whatwg.org/#multipart-form-data).
import { characters, search } from './search.ts';
import { encoder, type Bytes } from './source.ts';

const normalizeLines = (text: string): string => text.replace(/\r\n?|\n/g, '\r\n');
const escapeName = (name: string): string => name.replace(/["\r\n]/g, encodeURIComponent);
const unescapeName = (name: string): string => name.replace(/%(22|0D|0A)/g, decodeURIComponent);

export function encodeMultipart(form: FormData): [body: Blob, type: string] {
  const boundary = `----formdata-${crypto.randomUUID()}`;
  const parts: BlobPart[] = [];
  for (const [name, value] of form) {
    parts.push(`--${boundary}\r\nContent-Disposition: form-data; name="${escapeName(normalizeLines(name))}"`);
    if (typeof value === 'string') parts.push(`\r\n\r\n${normalizeLines(value)}\r\n`);
    else parts.push(`; filename="${escapeName(value.name)}"\r\nContent-Type: ${value.type || 'application/octet-stream'}\r\n\r\n`, value, '\r\n');
  }
  parts.push(`--${boundary}--\r\n`);
  return [new Blob(parts), `multipart/form-data; boundary=${boundary}`];
}

export function parseForm(body: Bytes, contentType: string): FormData {
  const form = new FormData();
  const type = contentType.split(';', 1)[0].trim().toLowerCase();
  const utf8 = new TextDecoder('utf-8', { ignoreBOM: true });
  if (type === 'application/x-www-form-urlencoded') {
    // The ampersand keeps URLSearchParams from removing a leading question mark.
    for (const [name, value] of new URLSearchParams('&' + utf8.decode(body))) form.append(name, value);
    return form;
  }
  if (type !== 'multipart/form-data') {
    throw new TypeError(`cannot parse Content-Type "${type}" as a form: expected multipart/form-data or application/x-www-form-urlencoded`);
  }
  const boundary = parameters(contentType).get('boundary');
  if (!boundary) throw invalid('the Content-Type has no boundary');
  for (const [head, content] of splitParts(body, boundary)) {
    const headers = utf8.decode(head);
    const disposition = parameters(/\ncontent-disposition:([^\r]*)/i.exec(headers)?.[1] ?? '');
    const name = disposition.get('name');
    if (name === undefined) throw invalid('a part has no name');
    const file = fileName(disposition);
    const fileType = /\ncontent-type:([^\r]*)/i.exec(headers)?.[1].trim() ?? 'text/plain';
    form.append(unescapeName(name), file === undefined ? utf8.decode(content) : new File([content], file, { type: fileType }));
  }
  return form;
}

function invalid(cause: string): TypeError {
  return new TypeError(`invalid multipart form: ${cause}`);
}

function* splitParts(body: Bytes, boundary: string): Generator<[head: Bytes, content: Bytes]> {
  const find = finder(body);
  const delimiter = `\r\n--${boundary}`;
  const dash = 0x2d;
  let at = find(`--${boundary}`, 0) + boundary.length + 2;
  while (body[at] !== dash || body[at + 1] !== dash) {
    const headEnd = find('\r\n\r\n', at);
    const end = find(delimiter, headEnd + 2);
    yield [body.subarray(at, headEnd), body.subarray(headEnd + 4, end)];
    at = end + delimiter.length;
  }
}

/** Returns a function that finds a text in a body. One decoded window serves many short fields, and search skips the long ones. */
function finder(body: Bytes): (text: string, from: number) => number {
  const windowSize = 4096;
  let start = 0;
  let window = characters.decode(body.subarray(0, windowSize));
  return (text, from) => {
    const near = window.indexOf(text, from - start);
    if (near >= 0) return start + near;

    start = search(body, headerBytes(text), from);
    if (start < 0) throw invalid('it ends before its final boundary');
    window = characters.decode(body.subarray(start, start + windowSize));
    return start;
  };
}

/** Each character of a header is one byte. The encoder is much faster, but gives that result only for ASCII. */
function headerBytes(text: string): Uint8Array {
  const bytes = encoder.encode(text);
  return bytes.length === text.length ? bytes : Uint8Array.from(text, (character) => character.charCodeAt(0));
}

/** Parses the parameters of a header. Browsers do not escape backslashes, but other clients escape quotes with them. */
function parameters(header: string): Map<string, string> {
  const found = new Map<string, string>();
  for (const [, name, quoted, bare] of header.matchAll(/;\s*([\w*-]+)\s*=\s*(?:"((?:\\"(?!;|$)|[^"])*)"|([^;]*))/g)) {
    found.set(name.toLowerCase(), quoted?.replaceAll('\\"', '"') ?? bare.trim());
  }
  return found;
}

function fileName(disposition: Map<string, string>): string | undefined {
  const extended = /^utf-8'[^']*'(.*)/i.exec(disposition.get('filename*') ?? '');
  const plain = disposition.get('filename');
  try {
    return extended ? decodeURIComponent(extended[1]) : plain && unescapeName(plain);
  } catch {
    throw invalid('a file name is not valid UTF-8');
  }
}
