// R2 on a blob store (docs/data/blobs.md). A body that the program passes on unread never becomes a JavaScript stream.
import { isBytes, viewOf } from '../host.ts';
import type { Reply, ServiceRequest } from '../runtime/reply.ts';
import type { Entry } from '../web/headers.ts';
import { currentCaller, withCaller } from '../web/stack-trace.ts';
import { bind } from './config.ts';
import { callService } from './node-service.ts';
import { checksumNames, httpFields, R2Object, R2ObjectBody, type Description } from './r2-object.ts';

const optionsHeader = 'perigee-blob';
const errorHeader = 'perigee-blob-error';
const errorTextHeader = 'perigee-blob-error-text';
const wanted = [optionsHeader, errorHeader, errorTextHeader].join();
// The store checks the limit of 8 KiB, but never sees a request whose headers exceed 48 KiB.
const maxOptionsBytes = 44 << 10;
const conditionHeaders = ['if-match', 'if-none-match', 'if-modified-since', 'if-unmodified-since'];

type Query = Record<string, string | number | boolean | undefined>;
type Value = Perigee.R2Value | null | undefined;

class R2Bucket implements Perigee.R2Bucket {
  readonly #origin: string;

  constructor(store: string) {
    this.#origin = `http://${store}.blob.internal/?`;
  }

  async head(key: string): Promise<Perigee.R2Object | null> {
    const request = prepare('head', 'HEAD', this.#urlOf(key));
    const reply = await callService(request);
    return reply.status === 404 ? null : new R2Object(descriptionOf(checked(reply, request)));
  }

  get(key: string, options: Perigee.R2GetOptions & { onlyIf: Perigee.R2Conditional | Headers }): Promise<Perigee.R2ObjectBody | Perigee.R2Object | null>;
  get(key: string, options?: Perigee.R2GetOptions): Promise<Perigee.R2ObjectBody | null>;
  async get(key: string, options?: Perigee.R2GetOptions): Promise<Perigee.R2Object | null> {
    const headers = headersOf(options && { onlyIf: options.onlyIf, ssecKey: options.ssecKey });
    const range = options?.range;
    const fromClient = range instanceof Headers;
    const part = fromClient ? range.get('range') : range && rangeHeader(range);
    if (part) headers.push(['range', part]);

    const request = prepare('get', 'GET', this.#urlOf(key), headers);
    request.streams = true;
    const reply = await callService(request);
    const { status } = reply;
    if (status === 404) return null;
    if (status === 416 && fromClient) return this.get(key, { ...options, range: undefined }); // as Miniflare does
    if (status === 304 || status === 412) return new R2Object(descriptionOf(reply));
    return new R2ObjectBody(descriptionOf(checked(reply, request)), reply.response!);
  }

  put(key: string, value: Value, options: Perigee.R2PutOptions & { onlyIf: Perigee.R2Conditional | Headers }): Promise<Perigee.R2Object | null>;
  put(key: string, value: Value, options?: Perigee.R2PutOptions): Promise<Perigee.R2Object>;
  async put(key: string, value: Value, options?: Perigee.R2PutOptions): Promise<Perigee.R2Object | null> {
    const request = prepare('put', 'PUT', this.#urlOf(key), headersOf(options), bodyOf(value));
    const reply = await callService(request);
    return reply.status === 412 ? null : new R2Object(JSON.parse(checked(reply, request).text), false);
  }

  async delete(keys: string | string[]): Promise<void> {
    await send(prepare('delete', 'POST', `${this.#origin}delete=`, undefined, JSON.stringify([keys].flat().map(String))));
  }

  async list(options?: Perigee.R2ListOptions): Promise<Perigee.R2Objects> {
    const { prefix, delimiter, cursor, startAfter, limit, include } = options ?? {};
    const query = { prefix, delimiter, cursor, startAfter, limit: limit == null || limit < 0 ? undefined : Math.trunc(limit), include: include?.join() };
    const page = await send<{ objects: Description[]; prefixes: string[]; cursor?: string }>(prepare('list', 'GET', this.#origin + encodeQuery(query)));
    return { objects: page.objects.map((o) => new R2Object(o, false)), truncated: !!page.cursor, cursor: page.cursor, delimitedPrefixes: page.prefixes };
  }

  async createMultipartUpload(key: string, options?: Perigee.R2MultipartOptions): Promise<Perigee.R2MultipartUpload> {
    const headers = headersOf({ httpMetadata: options?.httpMetadata, customMetadata: options?.customMetadata, ssecKey: options?.ssecKey });
    const { uploadId } = await send<{ uploadId: string }>(prepare('createMultipartUpload', 'POST', `${this.#urlOf(key)}&uploads=`, headers));
    return this.resumeMultipartUpload(key, uploadId);
  }

  resumeMultipartUpload(key: string, uploadId: string): Perigee.R2MultipartUpload {
    return new R2MultipartUpload(this.#origin, `${key}`, `${uploadId}`);
  }

  async sign(key: string, options?: Perigee.SignOptions): Promise<Perigee.SignedUrl> {
    const request = prepare('sign', 'POST', this.#origin + encodeQuery({ ...options, key: `${key}`, sign: '' }));
    const { url, path, expires } = await send<Omit<Perigee.SignedUrl, 'expires'> & { expires: number }>(request);
    return { url, path, expires: new Date(expires) };
  }

  #urlOf(key: string): string {
    return this.#origin + 'key=' + encodeURIComponent(key);
  }
}

class R2MultipartUpload implements Perigee.R2MultipartUpload {
  readonly #origin: string;

  constructor(origin: string, readonly key: string, readonly uploadId: string) {
    this.#origin = origin;
  }

  async uploadPart(partNumber: number, value: Perigee.R2Value): Promise<Perigee.R2UploadedPart> {
    return await this.#send('uploadPart', 'PUT', bodyOf(value), checkPartNumber(partNumber));
  }

  async complete(parts: Perigee.R2UploadedPart[]): Promise<Perigee.R2Object> {
    const body = JSON.stringify(parts.map(({ partNumber, etag }) => ({ partNumber: checkPartNumber(partNumber), etag })));
    return new R2Object(await this.#send('completeMultipartUpload', 'POST', body), false);
  }

  async abort(): Promise<void> {
    await this.#send('abortMultipartUpload', 'DELETE');
  }

  #send<T>(action: string, method: string, body?: BodyInit | null, partNumber?: number): Promise<T> {
    return send(prepare(action, method, this.#origin + encodeQuery({ key: this.key, uploadId: this.uploadId, partNumber }), undefined, body));
  }
}

/** The action is the name of the method, which errors begin with. */
type BlobRequest = ServiceRequest & { action: string };

/** The first header has the options. */
function prepare(action: string, method: string, url: string, headers?: Entry[], body?: BodyInit | null): BlobRequest {
  const size = headers ? headers[0][1].length : 0;
  if (size > maxOptionsBytes) {
    throw new Error(`${action}: the metadata has ${size} bytes when encoded, but the limit is 8192 bytes, and ${maxOptionsBytes} when encoded: store large values in an object (10012)`);
  }
  return { action, caller: currentCaller(), method, url, headers, body, wanted, streams: false };
}

function encodeQuery(query: Query): string {
  return Object.entries(query).flatMap(([name, value]) => (value == null ? [] : `${encodeURIComponent(name)}=${encodeURIComponent(value)}`)).join('&');
}

/** Returns the JSON of a successful reply, or undefined if it has none. */
async function send<T>(request: BlobRequest): Promise<T> {
  const { text } = checked(await callService(request), request);
  return text ? JSON.parse(text) : (undefined as T);
}

/** Throws unless the reply is successful. */
function checked(reply: Reply, request: BlobRequest): Reply {
  if (reply.status < 300) return reply;
  const reason = reply.text.trim() || decodeURIComponent(reply.headers[errorTextHeader] ?? '');
  throw withCaller(new Error(`${request.action}: ${reason} (${reply.headers[errorHeader] ?? 10001})`), request.caller);
}

function descriptionOf(reply: Reply): Description {
  return JSON.parse(decodeURIComponent(reply.headers[optionsHeader]!));
}

function bodyOf(value: Value): BodyInit | null {
  if (value == null || typeof value === 'string' || isBytes(value) || value instanceof Blob || value instanceof ReadableStream) return (value ?? null) as BodyInit | null;
  throw new TypeError('the value must be a string, an ArrayBuffer, a view of one, a Blob or a ReadableStream');
}

function checkPartNumber(partNumber: number): number {
  const number = Math.trunc(partNumber);
  if (!(number >= 1 && number <= 10000)) throw new TypeError(`Part number must be between 1 and 10000 (inclusive). Actual value was: ${partNumber}`);
  return number;
}

function rangeHeader({ offset, length, suffix }: Perigee.R2Range): string | undefined {
  for (const [name, value] of Object.entries({ offset, length, suffix })) {
    if (value !== undefined && !(Number.isSafeInteger(Number(value)) && value >= 0)) throw new RangeError(`Invalid range. The ${name} (${value}) must be an integer, and at least 0.`);
  }
  if (suffix !== undefined && (offset ?? length) !== undefined) throw new TypeError(`Suffix is incompatible with ${offset === undefined ? 'length' : 'offset'}.`);
  if (suffix !== undefined || length === 0) return `bytes=-${suffix ?? 0}`;
  if (length !== undefined) return `bytes=${offset ?? 0}-${Number(offset ?? 0) + Number(length) - 1}`;
  return offset === undefined ? undefined : `bytes=${offset}-`;
}

const noOptions = encodeURIComponent(JSON.stringify({ httpMetadata: {}, checksums: {} }));

function headersOf(options: Perigee.R2PutOptions | undefined): Entry[] {
  if (options == null) return [[optionsHeader, noOptions]];
  if (options.ssecKey !== undefined) throw new TypeError('ssecKey is not supported: encrypt the data with crypto.subtle');

  const { onlyIf, customMetadata } = options;
  const headers: Entry[] = [[optionsHeader, encodeURIComponent(JSON.stringify({
    checksums: checksumsOf(options),
    httpMetadata: httpMetadataOf(options.httpMetadata),
    customMetadata: customMetadata && Object.fromEntries(Object.entries(customMetadata).map(([name, value]) => [name, `${value}`])),
    onlyIf: onlyIf && !(onlyIf instanceof Headers) ? conditionsOf(onlyIf) : undefined,
  }))]];
  if (onlyIf instanceof Headers) {
    for (const name of conditionHeaders) if (onlyIf.has(name)) headers.push([name, onlyIf.get(name)!]);
  }
  return headers;
}

function checksumsOf(options: Perigee.R2PutOptions): Description['checksums'] {
  const names = checksumNames.filter((name) => options[name] !== undefined);
  if (names.length > 1) throw new TypeError('You cannot specify multiple hashing algorithms.');
  return names.length === 0 ? {} : { [names[0]]: hexOf(options[names[0]]!) };
}

function hexOf(checksum: string | ArrayBuffer | ArrayBufferView): string {
  return isBytes(checksum) ? Array.from(viewOf(checksum), (byte) => byte.toString(16).padStart(2, '0')).join('') : `${checksum}`;
}

function httpMetadataOf(given: Perigee.R2HTTPMetadata | Headers | undefined): Description['httpMetadata'] {
  const metadata: NonNullable<Description['httpMetadata']> = {};
  for (let i = 0; given && i < httpFields.length; i++) { // Iterators are slow in the engine.
    const { 0: field, 1: header } = httpFields[i];
    const value = given instanceof Headers ? given.get(header) : given[field];
    if (value != null) metadata[field] = `${value}`;
  }
  const expiry = given instanceof Headers ? given.get('expires') : given?.cacheExpiry;
  if (expiry != null) metadata.cacheExpiry = new Date(expiry).getTime() || undefined;
  return metadata;
}

function conditionsOf({ etagMatches, etagDoesNotMatch, uploadedBefore, uploadedAfter, secondsGranularity }: Perigee.R2Conditional): object {
  const tags = (tag: string | undefined) => {
    if (tag != null && /^".*"$/.test(tag)) throw new TypeError(`Conditional ETag should not be wrapped in quotes (${tag}).`);
    return tag == null ? undefined : [`${tag}`];
  };
  const time = (date: Date | undefined, rest: number) => {
    if (date == null) return undefined;
    const milliseconds = new Date(date).getTime();
    if (Number.isNaN(milliseconds)) throw new TypeError('a time in onlyIf is not a valid Date');
    return secondsGranularity ? Math.floor(milliseconds / 1000) * 1000 + rest : milliseconds;
  };
  return { etagMatches: tags(etagMatches), etagDoesNotMatch: tags(etagDoesNotMatch), uploadedBefore: time(uploadedBefore, 0), uploadedAfter: time(uploadedAfter, 999) };
}

bind('r2', ({ resource }) => new R2Bucket(resource));
