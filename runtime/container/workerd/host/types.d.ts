declare module 'cloudflare:workers' {
  export const env: Record<string, unknown>;
}

/** See internals.js. */
declare module 'perigee-host:internals' {
  export const fileSystem: NativeFileSystem;
  export const workingDirectory: { get(): string; set(path: string): void };
}
declare module 'cloudflare-internal:filesystem' {
  const fileSystem: NativeFileSystem;
  export default fileSystem;
}
declare module 'node-internal:process' {
  const nativeProcess: { getCwd(): string; setCwd(path: string): void };
  export default nativeProcess;
}

type NativeFileSystem = Record<string, (...args: unknown[]) => any>;

interface NativeEntry {
  name: string;
  parentPath: string;
}

/** The function's script. */
declare module '*source.js' {
  const program: { fetch(request: Request): Response | Promise<Response> };
  export default program;
}

interface Settings {
  limitMs: number;
  usesTCP: boolean;
  mayUseTmp: boolean;
  limitsTimers: boolean;
}

interface Service {
  fetch(input: Request | string, init?: RequestInit): Promise<Response & { webSocket?: WebSocket & { accept(): void } }>;
  connect(address: string): TCPSocket;
}

interface Actors {
  idFromName(name: string): unknown;
  get(id: unknown): Service;
}

interface TCPSocket {
  opened: Promise<{ remoteAddress?: string }>;
  closed: Promise<void>;
  close(): Promise<void>;
}

/** See notice in process/v8notices.go. */
interface Notice {
  calling?: string[];
  left?: string[];
  timedOut?: string[];
  ended?: Record<string, number>;
  collect?: boolean;
}

/** A signal is the timer of AbortSignal.timeout, which a program cannot clear. */
type TimerKind = 'timeout' | 'interval' | 'signal';
