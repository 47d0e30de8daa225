// The configuration of step.do, and the rules for its attempts.
import { NonRetryableError } from '../cloudflare/workflows.ts';
import { unfollowed, type Frame } from '../runtime/async-context.ts';
import { engineClearTimeout, engineSetTimeout } from '../runtime/engine.ts';
import { milliseconds, namedError, type Failure } from './protocol.ts';
import { startInFrame } from './scope.ts';

type Duration = number | string;
type DelayFunction = (input: { ctx: StepContext; error: Error }) => unknown;

export interface StepConfig {
  retries: { limit: number; delay?: Duration | DelayFunction; backoff: 'constant' | 'linear' | 'exponential' };
  timeout: Duration;
  sensitive?: 'output';
}

export interface StepContext {
  step: { name: string; count: number };
  attempt: number;
  config: StepConfig;
}

const newDefaults = (): StepConfig => ({ retries: { limit: 5, backoff: 'exponential', delay: 10_000 }, timeout: '10 minutes' });
const defaults = newDefaults();
const defaultTimeout = milliseconds(defaults.timeout);
const delayFunctionTimeout = 5000;
/** The longest delay that timers accept. */
export const maxTimerDelay = 2 ** 31 - 1;

export const fatalError = (message: string): Error => namedError('WorkflowFatalError', message);
export const timeoutError = (duration: number): Error => namedError('WorkflowTimeoutError', `Execution timed out after ${duration}ms`);

const hasOnly = (value: unknown, keys: string[]): boolean => typeof value === 'object' && value !== null && Object.keys(value).every((key) => keys.includes(key));

function isValid(given: Partial<StepConfig>): boolean {
  if (!hasOnly(given, ['retries', 'timeout', 'sensitive'])) return false;
  const { retries, timeout, sensitive } = given;
  if (timeout !== undefined && !(milliseconds(timeout) > 0)) return false;
  if (sensitive !== undefined && sensitive !== 'output') return false;
  if (retries === undefined) return true;

  if (!hasOnly(retries, ['limit', 'delay', 'backoff'])) return false;
  const hasDelay = typeof retries.delay === 'function' || milliseconds(retries.delay) >= 0;
  return hasDelay && typeof retries.limit === 'number' && retries.limit >= 0 && [undefined, 'constant', 'linear', 'exponential'].includes(retries.backoff);
}

/** Checks the configuration of a step, and adds the defaults. */
export function completeConfig(name: string, given: Partial<StepConfig> | null | undefined): StepConfig {
  if (given === undefined || given === null) return defaults;
  if (!isValid(given)) {
    throw fatalError(`Step config for "${name}" is invalid: expected { retries: { limit, delay, backoff }, timeout, sensitive }, with durations such as "10 seconds"`);
  }
  const retries = { ...defaults.retries, ...given.retries, backoff: given.retries?.backoff ?? defaults.retries.backoff };
  return { ...given, retries, timeout: given.timeout ?? defaults.timeout };
}

export const timeoutOf = ({ timeout }: StepConfig): number => (timeout === defaults.timeout ? defaultTimeout : milliseconds(timeout));

/** Returns the argument of a callback, which gets its own copy of the configuration. */
export function stepContext(name: string, count: number, attempt: number, config: StepConfig): StepContext {
  if (config === defaults) return { step: { name, count }, attempt, config: newDefaults() };
  const retries = { ...config.retries };
  if (typeof retries.delay === 'function') delete retries.delay;
  return { step: { name, count }, attempt, config: { ...config, retries } };
}

/** Calls a function, and rejects if it takes too long. Nothing can stop the function then. */
export function withTimeout<A>(frame: Frame, call: (argument: A) => unknown, argument: A, duration: number): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const result = startInFrame(frame, () => Promise.resolve(unfollowed(call(argument))));
    const timer = engineSetTimeout(() => reject(timeoutError(duration)), Math.min(duration, maxTimerDelay));
    unfollowed(result).then((value) => (engineClearTimeout(timer), resolve(value)), (error) => (engineClearTimeout(timer), reject(error)));
  });
}

export function isRetryable(error: unknown): boolean {
  const { name, message } = failureOf(error);
  return !(error instanceof NonRetryableError) && name !== 'NonRetryableError' && !message.startsWith('NonRetryableError');
}

/** Returns how long to wait after a failed attempt. It rejects if the step's function for that fails. */
export async function retryDelay(frame: Frame, { retries }: StepConfig, ctx: StepContext, error: Error): Promise<number> {
  let { delay }: { delay?: unknown } = retries;
  const failed = (cause: string): Error => namedError('NonRetryableDelayError', `The delay function for step "${ctx.step.name}-${ctx.step.count}" ${cause}`);
  if (typeof delay === 'function') {
    delay = await withTimeout(frame, delay as DelayFunction, { ctx, error }, delayFunctionTimeout).catch((thrown) => {
      throw failed(`threw an error: ${failureOf(thrown).message}`);
    });
  }

  const base = milliseconds(delay);
  if (!(base >= 0 && base < Infinity)) throw failed('returned an invalid delay value (expected a number of ms or a duration string like "30 seconds")');
  return base && base * { constant: 1, linear: ctx.attempt, exponential: 2 ** (ctx.attempt - 1) }[retries.backoff];
}

const maxMessageLength = 8192;

export function failureOf(thrown: unknown): Failure {
  const { name = 'Error', message = thrown } = Object(thrown) as { name?: unknown; message?: unknown };
  const text = (value: unknown): string => (typeof value === 'object' && value !== null ? Object.prototype.toString.call(value) : String(value));
  return { name: text(name).slice(0, 100), message: text(message).slice(0, maxMessageLength) };
}

const errorClasses = [TypeError, RangeError, SyntaxError, ReferenceError, URIError, EvalError];

/** A step throws this and never the original, so that run() sees the same in a replay. */
export function errorOf({ name, message }: Failure): Error {
  if (name === 'NonRetryableError') return new NonRetryableError(message);
  const Class = errorClasses.find((c) => c.name === name);
  return Class ? new Class(message) : namedError(name, message);
}
