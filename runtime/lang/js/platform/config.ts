// The project's configuration, as builder/project compiles it into the program.
import data from 'perigee:data/config';
import { env } from '../runtime/env.ts';

export interface Config {
  name?: string;
  bindings?: Binding[];
  triggers?: Trigger[];
  /** Bindings are also globals, as in the service worker format. */
  globals?: boolean;
  /** Only triggers and service bindings may call the program. */
  private?: boolean;
  /** The name of the secret that authenticates messages for email(). */
  emailSecret?: string;
  /** The path of the first route, unless the gateway strips it. */
  routePrefix?: string;
  lambda?: {
    handler?: string;
    http?: '1.0' | '2.0' | 'off';
    /** The sender of payload format 1.0, unless it is a REST API. */
    gateway?: 'alb';
    /** Milliseconds; 0 = none. */
    timeout: number;
    /** MiB. */
    memory: number;
    /** Present if the project has a SAM template or a serverless.yml. */
    routes?: LambdaRoute[];
    /** The header names in the project's code that are neither canonical nor in lower case. */
    headerSpellings?: string[];
    /** The startup fails with one of these messages, depending on what the program turns out to be. */
    errorIfLambda?: string;
    errorUnlessLambda?: string;
  };
  vercel?: unknown;
  /** Promises record no stacks (runtime/untraced.ts). */
  shortStacks?: boolean;
  /** Header values are UTF-8 (runtime/header-text.ts). */
  utf8Headers?: boolean;
  /** process.nextTick queues a promise job, as on workerd. */
  ticksAreJobs?: boolean;
  /** The namespace of each class of Durable Objects that the program implements. */
  namespaces?: Record<string, string>;
  workflows?: Record<string, WorkflowConfig>;
  /**
   * Present if request.signal aborts when the client leaves. It says which calls then abort: none ("events"), those that are given
   * the signal as an option ("explicit"), or also those that forward the request ("inherited").
   */
  requestSignal?: 'events' | 'explicit' | 'inherited';
  /** Set by an early compatibility date. */
  deleteAllKeepsAlarm?: boolean;
}

export interface Binding {
  name: string;
  type: 'assets' | 'kv' | 'd1' | 'databases' | 'r2' | 'object' | 'workflow' | 'queue' | 'service' | 'ratelimit' | 'domains' | 'analytics' | 'module' | 'json' | 'version' | 'secret' | 'hyperdrive' | 'unsupported';
  /** A bucket, a database, a class's key in the manifest, a Workflow, a function, a dataset, a module, the URL of a rate limit, or a queue as QUEUE or QUEUE.FUNCTION. */
  resource: string;
  /** The default delay of a queue's messages, in seconds. */
  delay?: number;
  entrypoint?: string;
  props?: Record<string, unknown>;
}

export interface Trigger {
  kind: 'cron' | 'queue';
  /** The last segment of the CloudEvent's source. */
  id: string;
  /** The cron expression or queue name, as the original configuration writes it. */
  name: string;
  path: string;
  /** The program must export a handler for it. Otherwise the request may go to fetch(). */
  required?: boolean;
  batch?: boolean;
  retries: number;
  /** Seconds. */
  retryDelay?: number;
  /** The queue that receives a message after its last retry. */
  deadLetter?: string;
  target?: Target;
  /** For a schedule: Lambda's constant event, or Vercel's path with its query. */
  input?: string;
  /** For a schedule: the Workflow of which it starts an instance. */
  workflow?: string;
}

export interface WorkflowConfig {
  /** Absent if another function implements the Workflow. */
  className?: string;
  jurisdiction?: string;
  steps?: number;
  /** Milliseconds. */
  successRetention?: number;
  errorRetention?: number;
}

export interface LambdaRoute {
  method: string;
  path: string;
  version: string;
  gateway?: 'http';
  target: Target;
}

/** A handler in a program that consists of several files. */
export interface Target {
  file: string;
  export: string;
}

export const config = data as Config;

/** Puts the bindings of one type on env. */
export function bind(type: Binding['type'], create: (binding: Binding) => unknown): void {
  for (const binding of config.bindings ?? []) {
    if (binding.type === type) setBinding(binding.name, create(binding));
  }
}

export function setBinding(name: string, value: unknown): void {
  env[name] = value;
  if (config.globals) Reflect.set(globalThis, name, value);
}

/** Returns the schedule or queue that sent a request. Gateways strip Perigee-Trigger from client requests. */
export function triggerOf(request: Request): Trigger | undefined {
  const kind = config.triggers && request.headers.get('perigee-trigger');
  if (!kind) return undefined;
  // The path may have a route's prefix. The source tells apart triggers with the same path, except in a manual run.
  const path = decodeURIComponent(new URL(request.url).pathname);
  const candidates = config.triggers!.filter((t) => t.kind === kind && (t.path === '/' || path.endsWith(t.path)));
  const id = request.headers.get('ce-source')?.split('/').pop();
  return candidates.find((t) => t.id === id) ?? candidates.sort((a, b) => b.path.length - a.path.length)[0];
}
