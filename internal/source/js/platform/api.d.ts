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
    /** Seconds from now, at least 60. */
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

  /** A bucket, with the interface of Workers KV. */
  interface KVNamespace {
    get<T extends keyof KVValues = 'text'>(key: string, type?: KVType<T>): Promise<KVValues[T] | null>;
    get<Value>(key: string, type: KVType<'json'>): Promise<Value | null>;
    get<T extends 'text' | 'json' = 'text'>(keys: string[], type?: KVType<T>): Promise<Map<string, KVValues[T] | null>>;
    getWithMetadata<T extends keyof KVValues = 'text'>(key: string, type?: KVType<T>): Promise<KVEntry<KVValues[T]>>;
    getWithMetadata<T extends 'text' | 'json' = 'text'>(keys: string[], type?: KVType<T>): Promise<Map<string, KVEntry<KVValues[T]> | null>>;
    put(key: string, value: string | ArrayBuffer | ArrayBufferView | ReadableStream, options?: KVPutOptions): Promise<void>;
    delete(key: string): Promise<void>;
    list<Metadata = unknown>(options?: KVListOptions): Promise<KVList<Metadata>>;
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
