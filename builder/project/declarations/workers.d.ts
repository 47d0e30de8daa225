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

  export abstract class WorkflowEntrypoint<Env = Perigee.Env, Params = unknown> {
    protected ctx: Perigee.Context;
    protected env: Env;
    constructor(ctx: Perigee.Context, env: Env);
    run(event: WorkflowEvent<Params>, step: WorkflowStep): Promise<unknown>;
  }

  export interface WorkflowEvent<Params> {
    readonly payload: Readonly<Params>;
    readonly timestamp: Date;
    readonly instanceId: string;
    readonly workflowName: string;
    /** It is set if a schedule has created the instance. */
    readonly schedule?: { cron: string; scheduledTime: number };
  }

  export type WorkflowSleepDuration = Perigee.WorkflowDuration;

  export interface WorkflowStepConfig {
    retries?: {
      limit: number;
      delay: WorkflowSleepDuration | ((failure: { ctx: WorkflowStepContext; error: Error }) => WorkflowSleepDuration | Promise<WorkflowSleepDuration>);
      backoff?: 'constant' | 'linear' | 'exponential';
    };
    /** The limit for each attempt. */
    timeout?: WorkflowSleepDuration;
    /** Hides the result from commands and the dashboard. */
    sensitive?: 'output';
  }

  export interface WorkflowStepContext {
    /** The count tells apart the steps with one name, from 1. */
    readonly step: { name: string; count: number };
    readonly attempt: number;
    readonly config: WorkflowStepConfig;
  }

  export interface WorkflowStepEvent<Payload> {
    readonly type: string;
    readonly payload: Readonly<Payload>;
    readonly timestamp: Date;
  }

  export abstract class WorkflowStep {
    /** Runs the callback until it succeeds, and stores its result. */
    do<T>(name: string, callback: (ctx: WorkflowStepContext) => Promise<T>): Promise<T>;
    do<T>(name: string, config: WorkflowStepConfig, callback: (ctx: WorkflowStepContext) => Promise<T>): Promise<T>;
    sleep(name: string, duration: WorkflowSleepDuration): Promise<void>;
    sleepUntil(name: string, time: Date | number): Promise<void>;
    /** Throws after the timeout, which is 24 hours by default. */
    waitForEvent<Payload = unknown>(name: string, options: { type: string; timeout?: WorkflowSleepDuration }): Promise<WorkflowStepEvent<Payload>>;
  }

  /** An instance of a subclass is passed by reference: the receiver gets a stub. */
  export abstract class RpcTarget {}

  export const env: Perigee.Env;
  export function waitUntil(promise: Promise<unknown>): void;
}

declare module 'cloudflare:workflows' {
  /** Fails a step without further attempts. */
  export class NonRetryableError extends Error {
    constructor(message: string, name?: string);
  }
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
