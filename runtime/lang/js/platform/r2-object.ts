// The objects that an R2 bucket returns.

export const checksumNames = ['md5', 'sha1', 'sha256', 'sha384', 'sha512'] as const;

/** The text fields of the HTTP metadata, with their headers. */
export const httpFields = [
  ['contentType', 'content-type'],
  ['contentLanguage', 'content-language'],
  ['contentDisposition', 'content-disposition'],
  ['contentEncoding', 'content-encoding'],
  ['cacheControl', 'cache-control'],
] as const;

type HexChecksums = Partial<Record<(typeof checksumNames)[number], string>>;

/** An object in the HTTP API. Times are in Unix milliseconds. */
export interface Description {
  key: string;
  version: string;
  size: number;
  etag: string;
  uploaded: number;
  httpMetadata?: Omit<Perigee.R2HTTPMetadata, 'cacheExpiry'> & { cacheExpiry?: number };
  customMetadata?: Record<string, string>;
  checksums?: HexChecksums;
  range?: { offset: number; length: number };
}

class R2Checksums implements Perigee.R2Checksums {
  declare readonly md5?: ArrayBuffer;
  readonly #hex: HexChecksums;

  constructor(hex: HexChecksums) {
    this.#hex = hex;
    for (const [name, digits] of Object.entries(hex)) { // on demand, because a listing has a thousand of them
      Object.defineProperty(this, name, { enumerable: true, get: () => Uint8Array.from(digits.match(/../g)!, (byte) => parseInt(byte, 16)).buffer });
    }
  }

  toJSON(): HexChecksums {
    return { ...this.#hex };
  }
}

export class R2Object implements Perigee.R2Object {
  readonly key: string;
  readonly version: string;
  readonly size: number;
  readonly etag: string;
  readonly httpEtag: string;
  readonly checksums: Perigee.R2Checksums;
  readonly uploaded: Date;
  readonly httpMetadata: Perigee.R2HTTPMetadata;
  readonly customMetadata: Record<string, string>;
  readonly range: { offset: number; length: number } | undefined;
  readonly storageClass = 'Standard';

  constructor(o: Description, hasRange = true) {
    const { cacheExpiry, ...text } = o.httpMetadata ?? {};
    this.key = o.key;
    this.version = o.version;
    this.size = o.size;
    this.etag = o.etag;
    this.httpEtag = `"${o.etag}"`;
    this.checksums = new R2Checksums(o.checksums ?? {});
    this.uploaded = new Date(o.uploaded);
    this.httpMetadata = cacheExpiry === undefined ? text : { ...text, cacheExpiry: new Date(cacheExpiry) };
    this.customMetadata = o.customMetadata ?? {};
    this.range = hasRange ? (o.range ?? { offset: 0, length: o.size }) : undefined;
  }

  writeHttpMetadata(headers: Headers): void {
    for (const [field, header] of httpFields) {
      const value = this.httpMetadata[field];
      if (value !== undefined) headers.set(header, value);
    }
    if (this.httpMetadata.cacheExpiry) headers.set('expires', this.httpMetadata.cacheExpiry.toUTCString());
  }
}

export class R2ObjectBody extends R2Object implements Perigee.R2ObjectBody {
  readonly #response: Response;

  constructor(o: Description, response: Response) {
    super(o);
    this.#response = response;
  }

  get body(): ReadableStream {
    return this.#response.body!;
  }

  get bodyUsed(): boolean {
    return this.#response.bodyUsed;
  }

  arrayBuffer(): Promise<ArrayBuffer> {
    return this.#response.arrayBuffer();
  }

  async bytes(): Promise<Uint8Array> {
    return new Uint8Array(await this.arrayBuffer());
  }

  text(): Promise<string> {
    return this.#response.text();
  }

  json<Value = unknown>(): Promise<Value> {
    return this.#response.json();
  }

  async blob(): Promise<Blob> {
    return new Blob([await this.arrayBuffer()], { type: this.httpMetadata.contentType });
  }
}
