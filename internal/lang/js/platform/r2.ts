// R2 on a blob store (docs/data/blobs.md). A body that the program passes on unread never becomes a JavaScript stream.
import { isBytes, viewOf } from '../host.ts';
import { refusal, runtimeFetch } from '../web/fetch.ts';
import { bind } from './config.ts';
import { checksumNames, httpFields, R2Object, R2ObjectBody, type Description } from './r2-object.ts';

const optionsHeader = 'perigee-blob';
const errorHeader = 'perigee-blob-error';
// The store checks the limit of 8 KiB, but never sees a request whose headers exceed 48 KiB.
const maxOptionsBytes = 44 << 10;
const conditionHeaders = ['if-match', 'if-none-match', 'if-modified-since', 'if-unmodified-since'];

type Query = Record<string, string | number | boolean | undefined>;
type Init = RequestInit & { headers?: Record<string, string> };
type Value = Perigee.R2Value | null | undefined;

class R2Bucket implements Perigee.R2Bucket {
  readonly #origin: string;

  constructor(store: string) {
    this.#origin = `http://${store}.blob.internal/?`;
  }

  async head(key: string): Promise<Perigee.R2Object | null> {
    const response = await send(this.#origin, 'head', { key: `${key}` }, { method: 'HEAD' }, [404]);
    return response.ok ? new R2Object(descriptionOf(response)) : null;
  }

  get(key: string, options: Perigee.R2GetOptions & { onlyIf: Perigee.R2Conditional | Headers }): Promise<Perigee.R2ObjectBody | Perigee.R2Object | null>;
  get(key: string, options?: Perigee.R2GetOptions): Promise<Perigee.R2ObjectBody | null>;
  async get(key: string, options?: Perigee.R2GetOptions): Promise<Perigee.R2Object | null> {
    const headers = headersOf({ onlyIf: options?.onlyIf, ssecKey: options?.ssecKey });
    const range = options?.range;
    const fromClient = range instanceof Headers;
    const wanted = fromClient ? range.get('range') : range && rangeHeader(range);
    if (wanted) headers.range = wanted;
    const response = await send(this.#origin, 'get', { key: `${key}` }, { headers }, fromClient ? [304, 404, 412, 416] : [304, 404, 412]);
    if (response.status === 404) return null;
    if (response.status === 416) return this.get(key, { ...options, range: undefined }); // as Miniflare does
    return response.ok ? new R2ObjectBody(descriptionOf(response), response) : new R2Object(descriptionOf(response));
  }

  put(key: string, value: Value, options: Perigee.R2PutOptions & { onlyIf: Perigee.R2Conditional | Headers }): Promise<Perigee.R2Object | null>;
  put(key: string, value: Value, options?: Perigee.R2PutOptions): Promise<Perigee.R2Object>;
  async put(key: string, value: Value, options?: Perigee.R2PutOptions): Promise<Perigee.R2Object | null> {
    const response = await send(this.#origin, 'put', { key: `${key}` }, { method: 'PUT', headers: headersOf(options ?? {}), body: bodyOf(value) }, [412]);
    return response.ok ? new R2Object(await response.json(), false) : null;
  }

  async delete(keys: string | string[]): Promise<void> {
    await send(this.#origin, 'delete', { delete: '' }, { method: 'POST', body: JSON.stringify([keys].flat().map(String)) });
  }

  async list(options?: Perigee.R2ListOptions): Promise<Perigee.R2Objects> {
    const { prefix, delimiter, cursor, startAfter, limit, include } = options ?? {};
    const query = { prefix, delimiter, cursor, startAfter, limit: limit == null || limit < 0 ? undefined : Math.trunc(limit), include: include?.join() };
    const page: { objects: Description[]; prefixes: string[]; cursor?: string } = await (await send(this.#origin, 'list', query, {})).json();
    return { objects: page.objects.map((o) => new R2Object(o, false)), truncated: !!page.cursor, cursor: page.cursor, delimitedPrefixes: page.prefixes };
  }

  async createMultipartUpload(key: string, options?: Perigee.R2MultipartOptions): Promise<Perigee.R2MultipartUpload> {
    const headers = headersOf({ httpMetadata: options?.httpMetadata, customMetadata: options?.customMetadata, ssecKey: options?.ssecKey });
    const response = await send(this.#origin, 'createMultipartUpload', { key: `${key}`, uploads: '' }, { method: 'POST', headers });
    return this.resumeMultipartUpload(key, (await response.json()).uploadId);
  }

  resumeMultipartUpload(key: string, uploadId: string): Perigee.R2MultipartUpload {
    return new R2MultipartUpload(this.#origin, `${key}`, `${uploadId}`);
  }

  async sign(key: string, options?: Perigee.SignOptions): Promise<Perigee.SignedUrl> {
    const { url, path, expires } = await (await send(this.#origin, 'sign', { ...options, key: `${key}`, sign: '' }, { method: 'POST' })).json();
    return { url, path, expires: new Date(expires) };
  }
}

class R2MultipartUpload implements Perigee.R2MultipartUpload {
  readonly #origin: string;

  constructor(origin: string, readonly key: string, readonly uploadId: string) {
    this.#origin = origin;
  }

  async uploadPart(partNumber: number, value: Perigee.R2Value): Promise<Perigee.R2UploadedPart> {
    return (await this.#send('uploadPart', { method: 'PUT', body: bodyOf(value) }, checkPartNumber(partNumber))).json();
  }

  async complete(parts: Perigee.R2UploadedPart[]): Promise<Perigee.R2Object> {
    const body = JSON.stringify(parts.map(({ partNumber, etag }) => ({ partNumber: checkPartNumber(partNumber), etag })));
    return new R2Object(await (await this.#send('completeMultipartUpload', { method: 'POST', body })).json(), false);
  }

  async abort(): Promise<void> {
    await this.#send('abortMultipartUpload', { method: 'DELETE' });
  }

  #send(action: string, init: Init, partNumber?: number): Promise<Response> {
    return send(this.#origin, action, { key: this.key, uploadId: this.uploadId, partNumber }, init);
  }
}

/** Throws unless the response is successful or has an expected status. The body of the latter is discarded. */
async function send(origin: string, action: string, query: Query, init: Init, expected: number[] = []): Promise<Response> {
  const size = init.headers?.[optionsHeader]?.length ?? 0;
  if (size > maxOptionsBytes) {
    throw new Error(`${action}: the metadata has ${size} bytes when encoded, but the limit is 8192 bytes, and ${maxOptionsBytes} when encoded: store large values in an object (10012)`);
  }
  const parameters = Object.entries(query).flatMap(([name, value]) => (value == null ? [] : `${name}=${encodeURIComponent(value)}`));
  const response = await runtimeFetch(origin + parameters.join('&'), init);
  if (response.ok) return response;
  const reason = (await response.text()).trim() || decodeURIComponent(response.headers.get(`${errorHeader}-text`) ?? '');
  if (expected.includes(response.status)) return response;
  throw refusal(response, `${action}: ${reason} (${response.headers.get(errorHeader) ?? 10001})`);
}

function descriptionOf(response: Response): Description {
  return JSON.parse(decodeURIComponent(response.headers.get(optionsHeader)!));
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

function headersOf(options: Perigee.R2PutOptions): Record<string, string> {
  if (options.ssecKey !== undefined) throw new TypeError('ssecKey is not supported: encrypt the data with crypto.subtle');
  const headers: Record<string, string> = {};
  const { onlyIf, customMetadata } = options;
  if (onlyIf instanceof Headers) {
    for (const name of conditionHeaders) if (onlyIf.has(name)) headers[name] = onlyIf.get(name)!;
  }
  const checksums = checksumNames.flatMap((name) => (options[name] === undefined ? [] : [[name, hexOf(options[name])]]));
  if (checksums.length > 1) throw new TypeError('You cannot specify multiple hashing algorithms.');
  headers[optionsHeader] = encodeURIComponent(JSON.stringify({
    httpMetadata: httpMetadataOf(options.httpMetadata),
    customMetadata: customMetadata && Object.fromEntries(Object.entries(customMetadata).map(([name, value]) => [name, `${value}`])),
    checksums: Object.fromEntries(checksums),
    onlyIf: onlyIf && !(onlyIf instanceof Headers) ? conditionsOf(onlyIf) : undefined,
  }));
  return headers;
}

function hexOf(checksum: string | ArrayBuffer | ArrayBufferView): string {
  return isBytes(checksum) ? Array.from(viewOf(checksum), (byte) => byte.toString(16).padStart(2, '0')).join('') : `${checksum}`;
}

function httpMetadataOf(given: Perigee.R2HTTPMetadata | Headers | undefined): Description['httpMetadata'] {
  const metadata: NonNullable<Description['httpMetadata']> = {};
  for (const [field, header] of httpFields) {
    const value = given instanceof Headers ? given.get(header) : given?.[field];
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
