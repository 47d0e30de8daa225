declare module 'cloudflare:email' {
  export type EmailMessage = Perigee.EmailMessage;
  export const EmailMessage: new (from: string, to: string, raw: EmailMessage['raw']) => EmailMessage;
}

declare module 'cloudflare:workers' {
  export abstract class DurableObject<Env = Perigee.Env> {
    protected ctx: DurableObjectState;
    protected env: Env;
    constructor(ctx: DurableObjectState, env: Env);
    fetch?(request: Request): Response | Promise<Response>;
    alarm?(info: AlarmInvocationInfo): unknown;
    webSocketMessage?(socket: WebSocket, message: string | ArrayBuffer): unknown;
    webSocketClose?(socket: WebSocket, code: number, reason: string, wasClean: boolean): unknown;
    webSocketError?(socket: WebSocket, error: unknown): unknown;
  }

  export abstract class WorkerEntrypoint<Env = Perigee.Env> {
    protected ctx: Perigee.Context;
    protected env: Env;
    constructor(ctx: Perigee.Context, env: Env);
  }

  /** An instance of a subclass is passed by reference: the receiver gets a stub. */
  export abstract class RpcTarget {}

  export const env: Perigee.Env;
  export function waitUntil(promise: Promise<unknown>): void;
}

interface DurableObjectState extends Perigee.Context {
  readonly id: Perigee.DurableObjectId;
  readonly storage: DurableObjectStorage;
  /** Holds all other events back until the callback has finished. */
  blockConcurrencyWhile<T>(callback: () => T | Promise<T>): Promise<T>;
  /** Ends this instance. */
  abort(reason?: string): never;
  /** Keeps the socket open while the object hibernates. */
  acceptWebSocket(socket: WebSocket, tags?: string[]): void;
  getWebSockets(tag?: string): WebSocket[];
  getTags(socket: WebSocket): string[];
  setWebSocketAutoResponse(pair?: WebSocketRequestResponsePair): void;
  getWebSocketAutoResponse(): WebSocketRequestResponsePair | null;
  getWebSocketAutoResponseTimestamp(socket: WebSocket): Date | null;
  setHibernatableWebSocketEventTimeout(milliseconds?: number): void;
  getHibernatableWebSocketEventTimeout(): number | null;
}

interface AlarmInvocationInfo {
  readonly scheduledTime: number;
  readonly retryCount: number;
  readonly isRetry: boolean;
}

interface DurableObjectListOptions {
  start?: string;
  startAfter?: string;
  end?: string;
  prefix?: string;
  reverse?: boolean;
  limit?: number;
}

interface DurableObjectTransaction {
  get<T = unknown>(key: string): Promise<T | undefined>;
  get<T = unknown>(keys: string[]): Promise<Map<string, T>>;
  put<T>(key: string, value: T): Promise<void>;
  put<T>(entries: Record<string, T>): Promise<void>;
  delete(key: string): Promise<boolean>;
  delete(keys: string[]): Promise<number>;
  list<T = unknown>(options?: DurableObjectListOptions): Promise<Map<string, T>>;
  getAlarm(): Promise<number | null>;
  setAlarm(time: Date | number): Promise<void>;
  deleteAlarm(): Promise<void>;
  rollback(): void;
}

interface DurableObjectStorage extends Omit<DurableObjectTransaction, 'rollback'> {
  readonly sql: SqlStorage;
  readonly kv: SyncKvStorage;
  deleteAll(): Promise<void>;
  /** Waits until the earlier writes are durable. */
  sync(): Promise<void>;
  transaction<T>(callback: (transaction: DurableObjectTransaction) => T | Promise<T>): Promise<T>;
  transactionSync<T>(callback: () => T): T;
  getCurrentBookmark(): Promise<string>;
  getBookmarkForTime(time: Date | number): Promise<string>;
  onNextSessionRestoreBookmark(bookmark: string): Promise<string>;
}

interface SyncKvStorage {
  get<T = unknown>(key: string): T | undefined;
  put<T>(key: string, value: T): void;
  delete(key: string): boolean;
  list<T = unknown>(options?: DurableObjectListOptions): IterableIterator<[string, T]>;
}

type SqlStorageValue = string | number | ArrayBuffer | null;

interface SqlStorage {
  exec<Row = Record<string, SqlStorageValue>>(query: string, ...bindings: unknown[]): SqlStorageCursor<Row>;
  readonly databaseSize: number;
}

interface SqlStorageCursor<Row> extends IterableIterator<Row> {
  readonly columnNames: string[];
  readonly rowsRead: number;
  readonly rowsWritten: number;
  toArray(): Row[];
  /** Throws unless there is exactly one row. */
  one(): Row;
  raw<Values = SqlStorageValue[]>(): IterableIterator<Values>;
}

interface WebSocket {
  accept(): void;
  /** Stores a value that survives hibernation. */
  serializeAttachment(value: unknown): void;
  deserializeAttachment(): any;
}

interface ResponseInit {
  webSocket?: WebSocket | null;
}

interface Response {
  readonly webSocket?: WebSocket | null;
}

declare const WebSocketPair: new () => { 0: WebSocket; 1: WebSocket };

declare class WebSocketRequestResponsePair {
  constructor(request: string, response: string);
  readonly request: string;
  readonly response: string;
}
