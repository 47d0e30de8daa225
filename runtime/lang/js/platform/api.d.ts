declare namespace Perigee {
  /** The default export of a program: `export default { … } satisfies Perigee.Handler`. */
  interface Handler<Body = unknown> {
    fetch?(request: Request & { cf: Location }, env: Env, ctx: Context): Response | Promise<Response>;
    scheduled?(controller: ScheduledController, env: Env, ctx: Context): unknown;
    queue?(batch: MessageBatch<Body>, env: Env, ctx: Context): unknown;
    email?(message: ForwardableEmailMessage, env: Env, ctx: Context): unknown;
  }

  /** Variables, secrets and bindings. `perigee types` adds the members. */
  interface Env {}

  interface Context {
    waitUntil(promise: Promise<unknown>): void;
    /** Exists for compatibility with Workers, and does nothing. */
    passThroughOnException(): void;
    readonly props: Record<string, unknown>;
  }

  /** The client's location. Unknown fields are undefined. City and coordinates are those of the nearest region. */
  interface Location {
    /** The region where the request entered the cluster, in upper case. */
    colo?: string;
    country?: string;
    continent?: string;
    isEUCountry?: '1';
    city?: string;
    latitude?: string;
    longitude?: string;
  }

  interface KVValues {
    text: string;
    json: unknown;
    arrayBuffer: ArrayBuffer;
    stream: ReadableStream<Uint8Array>;
  }
  type KVType<T = keyof KVValues> = T | { type?: T; cacheTtl?: number };

  interface KVPutOptions {
    /** Seconds since the Unix epoch. */
    expiration?: number;
    /** Seconds from now, at least 60. In a batch, any positive number. */
    expirationTtl?: number;
    /** A JSON value of at most 1,024 bytes. */
    metadata?: unknown;
  }

  interface KVListOptions {
    prefix?: string | null;
    limit?: number;
    cursor?: string | null;
  }

  interface KVList<Metadata = unknown> {
    keys: { name: string; expiration?: number; metadata?: Metadata }[];
    list_complete: boolean;
    cursor?: string;
    cacheStatus: null;
  }

  interface KVEntry<Value = unknown> {
    value: Value | null;
    metadata: unknown;
  }

  interface KVVersionedEntry<Value = unknown> extends KVEntry<Value> {
    /** Changes with each write, and is null for a missing key. Pass it to check(). */
    etag: string | null;
    /** Seconds since the Unix epoch, if the key has its own expiry. */
    expiration?: number;
  }

  interface KVAddOptions {
    /** Seconds from now. It applies only if the key has no expiry yet. */
    expirationTtl?: number;
  }

  /** A bucket, with the interface of Workers KV and the extensions getEntry(), add(), atomic(), bookmark() and useBookmark(). */
  interface KVNamespace {
    get<T extends keyof KVValues = 'text'>(key: string, type?: KVType<T>): Promise<KVValues[T] | null>;
    get<Value>(key: string, type: KVType<'json'>): Promise<Value | null>;
    get<T extends 'text' | 'json' = 'text'>(keys: string[], type?: KVType<T>): Promise<Map<string, KVValues[T] | null>>;
    getWithMetadata<T extends keyof KVValues = 'text'>(key: string, type?: KVType<T>): Promise<KVEntry<KVValues[T]>>;
    getWithMetadata<T extends 'text' | 'json' = 'text'>(keys: string[], type?: KVType<T>): Promise<Map<string, KVEntry<KVValues[T]> | null>>;
    put(key: string, value: string | ArrayBuffer | ArrayBufferView | ReadableStream, options?: KVPutOptions): Promise<void>;
    delete(key: string): Promise<void>;
    list<Metadata = unknown>(options?: KVListOptions): Promise<KVList<Metadata>>;
    /** Reads a value with its ETag and expiry. */
    getEntry<T extends keyof KVValues = 'text'>(key: string, type?: KVType<T>): Promise<KVVersionedEntry<KVValues[T]>>;
    getEntry<Value>(key: string, type: KVType<'json'>): Promise<KVVersionedEntry<Value>>;
    /** Atomically adds an integer, by default 1, and returns the sum. A missing key counts as 0. */
    add(key: string, amount?: number, options?: KVAddOptions): Promise<number>;
    /** Starts a batch. Nothing is written until commit(). */
    atomic(): AtomicBatch;
    /** Returns a short text that stands for this request's writes to all buckets of the function. */
    bookmark(): Promise<string>;
    /** Makes this request's local reads see the writes that a bookmark stands for. An empty bookmark is ignored. */
    useBookmark(bookmark: string | null | undefined): Promise<void>;
  }

  interface InBucket {
    /** Another bucket of this function. The default is the bucket that started the batch. */
    bucket?: KVNamespace;
  }

  /** Up to 1,000 operations that are applied together or not at all. */
  interface AtomicBatch {
    /** Requires that the key has this ETag before the batch. null requires a missing key, and "*" any value. */
    check(key: string, etag: string | null, options?: InBucket): this;
    put(key: string, value: string | ArrayBuffer | ArrayBufferView, options?: KVPutOptions & InBucket): this;
    add(key: string, amount?: number, options?: KVAddOptions & InBucket): this;
    delete(key: string, options?: InBucket): this;
    /** Sends a message to one of this function's queues. A message with a recent id is dropped. */
    send<Body>(queue: Queue<Body>, body: Body, options?: SendOptions & { id?: string }): this;
    /** Resolves with ok: false if a check fails, and rejects on any other error. */
    commit(): Promise<CommitResult>;
  }

  /** One result for each operation, in order: put has etag, add has etag and sum, and send has id. */
  type CommitResult = { ok: true; results: { etag?: string; sum?: number; id?: string }[] } | { ok: false };

  /** A SQL database, with the interface of D1. */
  interface D1Database {
    prepare(sql: string): D1PreparedStatement;
    /** Runs the statements in one transaction. */
    batch<Row = Record<string, unknown>>(statements: D1PreparedStatement[]): Promise<D1Result<Row>[]>;
    exec(script: string): Promise<D1ExecResult>;
    /** A session has its own transaction, and its reads may go to a local replica. The argument is a bookmark, "first-primary" or "first-unconstrained". */
    withSession(constraintOrBookmark?: string | null): D1DatabaseSession;
  }

  /** One database for each name. A name has 1 to 63 lower-case letters, digits, "-" and "_", begins with a letter or digit, and does not end with "-". */
  interface Databases {
    /** Creates nothing. Its queries fail if the database does not exist, or lacks the given jurisdiction. */
    get(name: string, options?: DatabaseOptions): D1Database;
    /** Creates and migrates a database. **Check existed at a sign-up.** The error's code is "conflict" if the name has another jurisdiction. */
    create(name: string, options?: DatabaseOptions): Promise<DatabaseInfo & { existed: boolean }>;
    /** Returns null if there is no such database, also for an invalid name. */
    info(name: string): Promise<DatabaseInfo | null>;
    /** Returns a page, sorted by name. Pass its next as after. */
    list(options?: { after?: string; limit?: number }): Promise<DatabaseList>;
    /** Erases a database with its history. Returns false if there is none. */
    delete(name: string): Promise<boolean>;
    /** Returns a response that has the request run again where the database is, or null if it has been sent there. Call it before you read the body. */
    replay(request: Request, name: string): Response | null;
  }

  interface DatabaseOptions {
    jurisdiction?: 'eu' | 'fedramp' | null;
  }

  interface DatabaseInfo {
    name: string;
    jurisdiction?: 'eu' | 'fedramp';
    /** In the format of RFC 3339. */
    created: string;
  }

  interface DatabaseList {
    databases: DatabaseInfo[];
    next?: string;
  }

  interface D1DatabaseSession extends Pick<D1Database, 'prepare' | 'batch' | 'exec'> {
    getBookmark(): string | null;
  }

  interface D1PreparedStatement {
    bind(...values: unknown[]): D1PreparedStatement;
    first<Row = Record<string, unknown>>(): Promise<Row | null>;
    first<Value = unknown>(column: string): Promise<Value | null>;
    run<Row = Record<string, unknown>>(): Promise<D1Result<Row>>;
    all<Row = Record<string, unknown>>(): Promise<D1Result<Row>>;
    raw<Row = unknown[]>(options?: { columnNames?: boolean }): Promise<Row[]>;
  }

  interface D1Result<Row = Record<string, unknown>> {
    success: true;
    results: Row[];
    meta: {
      served_by: string;
      served_by_region: string;
      served_by_primary: boolean;
      timings: { sql_duration_ms: number };
      /** Milliseconds. */
      duration: number;
      changes: number;
      last_row_id: number;
      changed_db: boolean;
      size_after: number;
      rows_read: number;
      rows_written: number;
    };
  }

  interface D1ExecResult {
    count: number;
    duration: number;
  }

  interface Delay {
    delaySeconds?: number;
  }

  interface SendOptions extends Delay {
    contentType?: 'json' | 'text' | 'bytes' | 'v8';
  }

  interface Queue<Body = unknown> {
    send(body: Body, options?: SendOptions): Promise<void>;
    sendBatch(messages: Iterable<SendOptions & { body: Body }>, options?: Delay): Promise<void>;
  }

  interface Message<Body = unknown> {
    readonly id: string;
    readonly timestamp: Date;
    readonly body: Body;
    /** 1 for the first delivery. */
    readonly attempts: number;
    ack(): void;
    retry(options?: Delay): void;
  }

  interface MessageBatch<Body = unknown> {
    readonly queue: string;
    readonly messages: readonly Message<Body>[];
    ackAll(): void;
    retryAll(options?: Delay): void;
  }

  /** A MIME message. The addresses are those of its envelope. */
  interface EmailMessage {
    readonly from: string;
    readonly to: string;
    readonly raw: string | ReadableStream<Uint8Array>;
  }

  interface ForwardableEmailMessage extends EmailMessage {
    readonly raw: ReadableStream<Uint8Array>;
    readonly rawSize: number;
    readonly headers: Headers;
    /** Makes the mail server return the message to its sender. */
    setReject(reason: string): void;
    forward(recipient: string, headers?: Headers): Promise<unknown>;
    reply(message: EmailMessage): Promise<unknown>;
  }

  interface AnalyticsEngineDataset {
    writeDataPoint(point?: DataPoint): void;
  }

  interface DataPoint {
    indexes?: (string | ArrayBuffer | null)[];
    blobs?: (string | ArrayBuffer | null)[];
    doubles?: number[];
  }

  interface ScheduledController {
    readonly cron: string;
    /** Milliseconds since the Unix epoch. */
    readonly scheduledTime: number;
    noRetry(): void;
  }

  /** A blob store, with the interface of R2. */
  interface R2Bucket {
    head(key: string): Promise<R2Object | null>;
    /** The result has no body if the conditions do not hold. */
    get(key: string, options: R2GetOptions & { onlyIf: R2Conditional | Headers }): Promise<R2ObjectBody | R2Object | null>;
    get(key: string, options?: R2GetOptions): Promise<R2ObjectBody | null>;
    /** Resolves with null if the conditions do not hold. */
    put(key: string, value: R2Value | null, options: R2PutOptions & { onlyIf: R2Conditional | Headers }): Promise<R2Object | null>;
    put(key: string, value: R2Value | null, options?: R2PutOptions): Promise<R2Object>;
    delete(keys: string | string[]): Promise<void>;
    list(options?: R2ListOptions): Promise<R2Objects>;
    createMultipartUpload(key: string, options?: R2MultipartOptions): Promise<R2MultipartUpload>;
    resumeMultipartUpload(key: string, uploadId: string): R2MultipartUpload;
    /** Returns a URL with which anyone can transfer the object without running the function. R2 has no such method. */
    sign(key: string, options?: SignOptions): Promise<SignedUrl>;
  }

  interface SignOptions {
    method?: 'GET' | 'PUT';
    /** The lifetime in seconds, up to a week. The default is an hour. */
    expiresIn?: number;
    /** The size limit of an upload in bytes, which PUT requires. */
    maxSize?: number;
    /** An upload cannot replace an object. */
    ifAbsent?: boolean;
    /** The type with which the object is stored or served. */
    contentType?: string;
    /** Browsers save the download under this name. */
    filename?: string;
  }

  interface SignedUrl {
    url: string;
    /** The URL without its origin, for the function's own pages. */
    path: string;
    expires: Date;
  }

  type R2Value = string | ArrayBuffer | ArrayBufferView | Blob | ReadableStream;
  type R2Algorithm = 'md5' | 'sha1' | 'sha256' | 'sha384' | 'sha512';

  interface R2Object {
    readonly key: string;
    readonly version: string;
    readonly size: number;
    readonly etag: string;
    /** The etag in quotes. */
    readonly httpEtag: string;
    readonly checksums: R2Checksums;
    readonly uploaded: Date;
    readonly httpMetadata: R2HTTPMetadata;
    readonly customMetadata: Record<string, string>;
    readonly range?: { offset: number; length: number };
    readonly storageClass: string;
    writeHttpMetadata(headers: Headers): void;
  }

  interface R2ObjectBody extends R2Object {
    readonly body: ReadableStream;
    readonly bodyUsed: boolean;
    arrayBuffer(): Promise<ArrayBuffer>;
    bytes(): Promise<Uint8Array>;
    text(): Promise<string>;
    json<Value = unknown>(): Promise<Value>;
    blob(): Promise<Blob>;
  }

  interface R2Checksums extends Readonly<Partial<Record<R2Algorithm, ArrayBuffer>>> {
    toJSON(): Partial<Record<R2Algorithm, string>>;
  }

  interface R2HTTPMetadata {
    contentType?: string;
    contentLanguage?: string;
    contentDisposition?: string;
    contentEncoding?: string;
    cacheControl?: string;
    cacheExpiry?: Date;
  }

  interface R2Conditional {
    /** An etag without quotes, or "*". */
    etagMatches?: string;
    etagDoesNotMatch?: string;
    uploadedBefore?: Date;
    uploadedAfter?: Date;
    secondsGranularity?: boolean;
  }

  interface R2Range {
    offset?: number;
    length?: number;
    suffix?: number;
  }

  interface R2GetOptions {
    onlyIf?: R2Conditional | Headers;
    range?: R2Range | Headers;
    ssecKey?: never;
  }

  interface R2MultipartOptions {
    httpMetadata?: R2HTTPMetadata | Headers;
    customMetadata?: Record<string, string>;
    /** Has no effect. */
    storageClass?: string;
    ssecKey?: never;
  }

  interface R2PutOptions extends R2MultipartOptions, Partial<Record<R2Algorithm, string | ArrayBuffer | ArrayBufferView>> {
    onlyIf?: R2Conditional | Headers;
  }

  interface R2ListOptions {
    prefix?: string;
    delimiter?: string;
    cursor?: string;
    startAfter?: string;
    limit?: number;
    include?: ('httpMetadata' | 'customMetadata')[];
  }

  interface R2Objects {
    objects: R2Object[];
    delimitedPrefixes: string[];
    truncated: boolean;
    cursor?: string;
  }

  interface R2MultipartUpload {
    readonly key: string;
    readonly uploadId: string;
    /** Every part but the last must have at least 5 MiB. */
    uploadPart(partNumber: number, value: R2Value): Promise<R2UploadedPart>;
    complete(parts: R2UploadedPart[]): Promise<R2Object>;
    abort(): Promise<void>;
  }

  interface R2UploadedPart {
    partNumber: number;
    etag: string;
  }

  interface Fetcher {
    fetch(input: Request | URL | string, init?: RequestInit): Promise<Response>;
  }

  interface RateLimit {
    /** Counts a call for the key on this node. success is false if the call exceeds the limit. */
    limit(options: { key: string }): Promise<{ success: boolean }>;
  }

  /** The domains of the function's customers. A host may have capitals, Unicode and a trailing dot. Failures are DomainErrors. */
  interface Domains {
    /** Returns the existing domain if the function has it already. */
    add(host: string): Promise<Domain>;
    get(host: string): Promise<Domain | null>;
    /** Is get after a new DNS lookup, which can take several seconds. */
    check(host: string): Promise<Domain | null>;
    /** Returns false if the function has no such domain. */
    remove(host: string): Promise<boolean>;
    /** Returns up to 1,000 domains, sorted by host. */
    list(options?: { cursor?: string }): Promise<DomainList>;
  }

  interface Domain {
    /** In lower case and ASCII, as in the URL of a request. */
    host: string;
    function: string;
    state: 'waiting' | 'ordering' | 'active' | 'failing';
    /** Why the domain is not active, or why its renewal fails. */
    reason?: string;
    /** The records that the customer must create. */
    expected?: DNSRecord[];
    /** The records that lead elsewhere. */
    found?: DNSRecord[];
    added: string;
    /** When the domain is dropped unless its DNS record leads here. */
    expires?: string;
    certificate_expires?: string;
  }

  interface DNSRecord {
    type: string;
    name: string;
    value: string;
  }

  interface DomainList {
    domains: Domain[];
    /** Selects the next page, if there is one. */
    cursor?: string;
  }

  interface DomainError extends Error {
    code: 'invalid' | 'taken' | 'forbidden' | 'limit' | 'unavailable';
  }

  /** Another function. Every property other than fetch is an RPC method. */
  type Service = Fetcher & Record<string, (...args: unknown[]) => Promise<unknown>>;

  interface DurableObjectId {
    readonly name?: string;
    readonly jurisdiction?: string;
    equals(other: DurableObjectId): boolean;
    toString(): string;
  }

  /** A Durable Object. Every other property is an RPC method. */
  type DurableObjectStub = { readonly id: DurableObjectId; readonly name?: string } & Service;

  interface DurableObjectNamespace {
    idFromName(name: string): DurableObjectId;
    idFromString(id: string): DurableObjectId;
    newUniqueId(options?: { jurisdiction?: 'eu' | 'fedramp' }): DurableObjectId;
    get(id: DurableObjectId, options?: { locationHint?: string }): DurableObjectStub;
    getByName(name: string, options?: { locationHint?: string }): DurableObjectStub;
    jurisdiction(name: 'eu' | 'fedramp'): DurableObjectNamespace;
  }

  interface Secret {
    get(): Promise<string>;
  }

  interface Hyperdrive {
    connectionString: string;
    host: string;
    port: number;
    user: string;
    password: string;
    database: string;
  }
}
