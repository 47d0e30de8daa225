// What the binding of a Workflow, its objects and the node (node/object/workflow.go) have in common. A caller may be of another
// release than the instance, so these formats may be added to but never changed.
import { encode, plainMark } from '../platform/clone.ts';

/** The name of the object that lists the instances. Each instance is the object whose name is its ID. */
export const indexName = '.index';
/** See perigee.WorkflowClass. */
export const classPrefix = 'workflow-';

export type Status = 'queued' | 'running' | 'waiting' | 'waitingForPause' | 'paused' | 'complete' | 'errored' | 'terminated';
export type StepType = 'do' | 'sleep' | 'waitForEvent';

export const isFinal = (status: string): boolean => status === 'complete' || status === 'errored' || status === 'terminated';

export interface Failure {
  name: string;
  message: string;
}

export interface Schedule {
  cron: string;
  scheduledTime: number;
}

/** In milliseconds. */
export interface Retention {
  success?: number;
  error?: number;
}

export interface StepName {
  name: string;
  count?: number;
  type?: StepType;
}

/** The params and the payload are the result of encodeValue, except in a request of the node, which has them as JSON. */
export type InstanceRequest =
  | { op: 'create'; params: string; retention?: Retention; schedule?: Schedule }
  | { op: 'event'; type: string; payload: string }
  | { op: 'restart'; from?: StepName }
  | { op: 'status' | 'pause' | 'resume' | 'terminate' | 'delete' };

export interface InstanceReply {
  refusal?: { code: string; message: string };
  status?: Status;
  /** Encoded. */
  output?: string;
  error?: Failure;
}

/** An instance as commands list it. The times are in RFC 3339. */
export interface Summary {
  id: string;
  status: Status;
  created: string;
  ended?: string;
  wakes?: string;
  paused_by?: 'user' | 'restore';
  step_count: number;
  error?: Failure;
}

/** A request that an instance or the binding rejects. The codes are Cloudflare's. */
export class Refusal extends Error {
  constructor(readonly code: string, readonly reason: string) {
    super(`(${code}) ${reason}`);
  }
}

/** Deletes the properties that are undefined. A message without any travels as JSON, for a tenth of the fuel. */
export function withoutUndefined<T extends object>(message: T): T {
  for (const key in message) if (message[key] === undefined) delete message[key];
  return message;
}

export const namedError = (name: string, message: string): Error => Object.assign(new Error(message), { name });

export function unsupported(feature: string, advice: string): Error {
  return namedError('WorkflowFatalError', `Perigee does not support ${feature}: ${advice}`);
}

const reservedIdPattern = /^(batch|terminate|terminateAll|cf_[0-9a-f]{64})$/;

export const isValidId = (id: unknown): id is string => typeof id === 'string' && /^\w[\w-]{0,99}$/.test(id) && !reservedIdPattern.test(id);

const maxValueBytes = 1 << 20;
/** A record has room for this much. */
const maxStoredBytes = 4_000_000;

/** Returns the stored form of params, a payload or a result. It throws a DataCloneError, or a RangeError if it is too large. */
export function encodeValue(value: unknown): string {
  const text = encode(value, { instances: true });

  // One Date or undefined makes the encoding name the type of every object, which can triple its length. So only the record limits
  // such a value. That of an event holds it as a string.
  const isTooLarge = text[0] === plainMark ? exceeds(text, maxValueBytes + 64) : text.length > maxStoredBytes / 6 && exceeds(JSON.stringify(text), maxStoredBytes);
  if (isTooLarge) throw new RangeError('the value is larger than 1 MiB: store it in a blob store, and pass its key');
  return text;
}

const exceeds = (text: string, bytes: number): boolean => text.length * 3 > bytes && new TextEncoder().encode(text).length > bytes;

const units: Record<string, number | undefined> = { millisecond: 1, second: 1e3, minute: 6e4, hour: 36e5, day: 864e5, week: 6048e5, month: 2592e6, year: 315576e5 };

/** Converts a number of milliseconds, or a text such as "3 days". It returns NaN for anything else. */
export function milliseconds(duration: unknown): number {
  if (typeof duration !== 'string') return typeof duration === 'number' ? duration : NaN;
  const [, count, unit = 'millisecond'] = /^(-?[\d.]+)(?: +([a-z]+?)s?)?$/.exec(duration) ?? [];
  return Number(count) * (units[unit] ?? NaN);
}
