declare namespace Perigee {
  /** The default export of a program: `export default { … } satisfies Perigee.Handler`. */
  interface Handler<Body = unknown> {
    fetch?(request: Request & { cf: Location }, env: Env, ctx: Context): Response | Promise<Response>;
    scheduled?(controller: ScheduledController, env: Env, ctx: Context): unknown;
    queue?(batch: MessageBatch<Body>, env: Env, ctx: Context): unknown;
  }

  /** Variables, secrets and bindings. `perigee types` adds the members. */
  interface Env {}

  interface Context {
    waitUntil(promise: Promise<unknown>): void;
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
    /** The reads of a session may go to a local replica. The argument is a bookmark, "first-primary" or "first-unconstrained". */
    withSession(constraintOrBookmark?: string | null): D1DatabaseSession;
  }

  interface D1DatabaseSession extends Pick<D1Database, 'prepare' | 'batch'> {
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

  interface ScheduledController {
    readonly cron: string;
    /** Milliseconds since the Unix epoch. */
    readonly scheduledTime: number;
    noRetry(): void;
  }

  interface Fetcher {
    fetch(input: Request | URL | string, init?: RequestInit): Promise<Response>;
  }

  /** Another function. Every property other than fetch is an RPC method. */
  type Service = Fetcher & Record<string, (...args: unknown[]) => Promise<unknown>>;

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
