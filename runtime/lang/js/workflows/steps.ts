// The argument "step" of run(). A step that the history has is answered from there.
//
// A step inside another belongs to the outer step, whose next attempt finds its record. It goes on only while an attempt is running.
import { NonRetryableError } from '../cloudflare/workflows.ts';
import { decode, encode } from '../platform/clone.ts';
import { asyncContext, unfollowed, type Frame } from '../runtime/async-context.ts';
import { completeConfig, errorOf, failureOf, fatalError, isRetryable, retryDelay, stepContext, timeoutError, timeoutOf, withTimeout, type StepConfig, type StepContext } from './attempts.ts';
import { oldestEvent, outermost, readResult, readStep, remove, setResult, withoutOutcome, writeRun, writeStep, type Attempt, type Run, type Step } from './history.ts';
import { crashIfOutOfMemory } from './memory.ts';
import { Numbering } from './numbering.ts';
import { checkpoint, forever, renew, type Pass } from './pass.ts';
import { encodeValue, milliseconds, namedError, unsupported, type StepType } from './protocol.ts';
import { followJobs, Scope, scopeOf, takeFrame } from './scope.ts';

type Callback = (ctx: StepContext) => unknown;
type StepOptions = { rollback?: unknown } | undefined;

const maxNameLength = 256;
const controlCharacter = /[^ -\uffff]/;
const maxWait = milliseconds('5 years');
/** This many interruptions in a row count as a failed attempt, so that a step that takes its node down comes to an end. */
const interruptionsPerAttempt = 5;
const maxRoundsToStart = 3;
const keptAttempts = 10;
const maxAttemptMessage = 300;
/** Each pass has a range of its own for Step.order, so that the end of a step need not store a counter. */
const ordersPerPass = 2 ** 28;

export class Steps {
  readonly #run: Run;
  readonly #pass: Pass;
  readonly #limit: number;
  readonly #fail: (error: Error) => void;
  readonly #numbering: Numbering;
  /** The running attempts of inner steps by position. They can outlast the attempt of their outer step. */
  readonly #innerAttempts = new Map<number, Promise<void>>();
  #calls = 0;
  #nextOrder: number;

  /** limit applies to the calls of do. fail ends the instance with an error that run() cannot catch. */
  constructor(run: Run, pass: Pass, limit: number, fail: (error: Error) => void) {
    this.#run = run;
    this.#pass = pass;
    this.#limit = limit;
    this.#fail = fail;
    this.#numbering = new Numbering(run.begun);
    this.#nextOrder = run.passes * ordersPerPass;
    followJobs();
  }

  /** Returns a plain object, because libraries add methods to it, and RPC can then pass it. */
  forProgram(): object {
    return { do: this.do.bind(this), sleep: this.sleep.bind(this), sleepUntil: this.sleepUntil.bind(this), waitForEvent: this.waitForEvent.bind(this) };
  }

  /** The configuration is optional. Spreading and destructuring the arguments would be slow. */
  do(name: string, second?: unknown, third?: unknown, fourth?: unknown): Promise<unknown> {
    if (typeof second === 'function') return unfollowed(this.#do(name, undefined, second as Callback, third as StepOptions));
    return unfollowed(this.#do(name, second as StepConfig, third as Callback, fourth as StepOptions));
  }

  /** It settles in the frame of its caller, so that the caller's await need not be followed. */
  async #do(name: string, given: StepConfig | undefined, callback: Callback | undefined, options: StepOptions): Promise<unknown> {
    if (typeof callback !== 'function') throw fatalError(`Step "${name}" requires a callback function`);
    if (options?.rollback) return this.#abort(unsupported(`the rollback handler of the step "${name}"`, 'undo its work in a catch block, with further steps'));
    if (++this.#calls > this.#limit) throw fatalError(`The limit of ${this.#limit} steps has been reached. This limit can be changed in your worker configuration.`);
    const config = completeConfig(name, given);

    const { frame } = asyncContext;
    const scope = scopeOf(frame);
    let step = this.#find(scope, 'do', name);
    if (scope && this.#innerAttempts.has(step.position)) {
      await this.#innerAttempts.get(step.position);
      step = reopen(readStep(step)!);
    }

    if (step.ended) {
      await unfollowed(this.#pass.replay(step));
      takeFrame(frame);
    }
    while (!step.ended) {
      if (step.due && !scope?.over) await this.#pass.wait(step, this.#dueOf(step));
      while (!scope?.over && !this.#pass.beginStep()) {
        if (!step.started) this.#save(step);
        await this.#pass.wait(step, 0);
      }
      if (scope?.over) return this.#abandon(step, scope);

      const attempt = this.#attempt(frame, step, config, callback);
      if (scope) this.#innerAttempts.set(step.position, attempt);
      await unfollowed(attempt);
      if (scope) this.#innerAttempts.delete(step.position);
      if (this.#pass.over) return forever();
      if (step.ended && this.#pass.pausing) await this.#pass.replay(step);
    }
    return this.#outcomeOf(scope, step);
  }

  sleep(name: string, duration: unknown): Promise<void> {
    return this.#sleep(name, () => duration);
  }

  sleepUntil(name: string, time: Date | number): Promise<void> {
    return this.#sleep(name, () => {
      const duration = (time instanceof Date ? time.getTime() : time) - Date.now();
      if (duration < 0) throw new Error("You can't sleep until a time in the past, time-traveler");
      return duration;
    });
  }

  async #sleep(name: string, duration: () => unknown): Promise<void> {
    const scope = scopeOf(asyncContext.frame);
    const step = this.#find(scope, 'sleep', name);
    if (step.ended) return void (await this.#pass.replay(step));

    if (step.due === undefined) this.#beginWait(step, duration());
    await this.#pass.wait(step, this.#dueOf(step));
    if (scope?.over) return this.#pass.waitAsLastResort(step);
    this.#finish(step);
  }

  async waitForEvent(name: string, options?: { type?: string; timeout?: unknown }): Promise<unknown> {
    const type = options?.type;
    if (typeof type !== 'string') throw fatalError(`Step "${name}" requires the type of an event`);
    const timeout = options?.timeout || '24 hours';
    const scope = scopeOf(asyncContext.frame);
    const step = this.#find(scope, 'waitForEvent', name);
    step.eventType = type;

    if (step.ended) await this.#pass.replay(step);
    else if (step.due === undefined) this.#beginWait(step, timeout);
    while (!step.ended) {
      const due = this.#dueOf(step);
      await this.#pass.wait(step, Math.min(due, oldestEvent(type)?.[1].time ?? due));
      if (scope?.over) return this.#abandon(step, scope);

      const [key, event] = oldestEvent(type) ?? [];
      if (event && event.time <= due) {
        remove(key!);
        setResult(step, encode({ type, payload: decode(event.payload), timestamp: new Date(event.time) }));
        this.#finish(step);
      } else if (Date.now() >= due) {
        step.error = failureOf(timeoutError(milliseconds(timeout)));
        this.#finish(step);
      }
    }
    return this.#outcomeOf(scope, step);
  }

  /** Returns the record of the caller's next step with a name, or a new one. */
  #find(scope: Scope | undefined, type: StepType, name: string): Step {
    const isValidName = typeof name === 'string' && name.length <= maxNameLength && !controlCharacter.test(name);
    if (!isValidName) throw fatalError(`Step name "${name}" exceeds max length (${maxNameLength} chars) or invalid characters found`);
    if (scope?.over) throw lateCallError(name, scope);

    const step = this.#numbering.find(scope, type, name.toWellFormed());
    if (!scope) return step;
    scope.failures = []; // the callback has handled them
    if (!step.started) this.#save(step); // a replay would not fill its count again, if the call throws
    return reopen(step);
  }

  #outcomeOf(scope: Scope | undefined, step: Step): unknown {
    if (step.error) {
      if (scope?.over) this.#repeatWithOuter(step);
      else scope?.failures!.push(step);
      throw errorOf(step.error);
    }
    const text = readResult(step);
    return text === undefined ? undefined : decode(text);
  }

  #repeatWithOuter(step: Step): void {
    step.again = true;
    this.#save(step);
  }

  #save(step: Step): void {
    if (this.#pass.over) return;
    const isNew = !step.started;
    if (isNew) {
      step.started = step.attempts ? step.attempts[0].started : Date.now();
      step.position = this.#run.begun++;
    }
    this.#run.running = this.#pass.running;
    if (isNew || step.pass) writeRun(this.#run); // one call for both records would need a savepoint
    writeStep(step);
    if (!step.pass) checkpoint(); // the code outside of steps runs next, and may crash
  }

  /** The step must have the turn. */
  #finish(step: Step, now = Date.now()): void {
    step.ended = now;
    step.order = this.#nextOrder++;
    step.due = undefined;
    if ((step.outer ?? outermost) === outermost) {
      step.after = this.#pass.reached;
      this.#run.reached = this.#pass.reached = step.order;
      if (this.#pass.hasOpenSteps && !this.#pass.over) writeRun(this.#run); // a replay must not end those before this one
    }
    this.#save(step);
  }

  /** Ends a step that has outlasted the attempt of its outer step, and has no outcome. */
  async #abandon({ name }: Step, outer: Scope): Promise<never> {
    await this.#pass.waitAsLastResort(outer.step);
    throw lateCallError(name, outer);
  }

  #abort(error: Error): Promise<never> {
    if (!this.#pass.over) this.#fail(error);
    return forever();
  }

  #beginWait(step: Step, given: unknown): void {
    const duration = milliseconds(given);
    if (Number.isNaN(duration)) throw fatalError(`The duration of "${step.name}" is invalid: use milliseconds, or a text such as "10 seconds"`);
    if (duration > maxWait) throw fatalError(`${step.type === 'sleep' ? 'Sleep' : 'Wait for Event timeout'} duration for "${step.name}" exceeds the maximum of 5 years`);
    this.#setDue(step, duration);
    this.#save(step);
  }

  #setDue(step: Step, duration: number): void {
    step.due = Date.now() + Math.ceil(Math.min(Math.max(duration, 0), maxWait)) - this.#run.pausedFor;
  }

  #dueOf(step: Step): number {
    return step.due! + this.#run.pausedFor;
  }

  /** Calls the callback once, unless an earlier pass has left an attempt that counts as failed. It records the outcome in a turn. */
  async #attempt(caller: Frame, step: Step, config: StepConfig, callback: Callback): Promise<void> {
    const pass = this.#pass;
    const lost = step.pass ? this.#judgeLostAttempt(step) : undefined;
    const attempt = step.pass ? step.attempts!.at(-1)! : addAttempt(step);
    const ctx = stepContext(step.name, step.count, attempt.number, config);
    const scope = new Scope(step, caller);

    try {
      try {
        if (lost) throw lost;
        step.pass = this.#run.passes;
        step.due = undefined;
        if (config.sensitive) step.sensitive = true;
        this.#save(step);
        renew(); // commits that record together with the result of the previous step

        // The caller usually stops within a few jobs, which are cheaper than a turn.
        let rounds = 0;
        do await undefined;
        while (!pass.mayStart() && pass.running === 1 && ++rounds < maxRoundsToStart);
        if (!pass.mayStart()) await unfollowed(pass.turnToStart());
        if (pass.running > 1) renew(); // the callbacks that were called together have started since
        const value = await unfollowed(withTimeout(scope.frame, callback, ctx, timeoutOf(config)));
        scope.over = true;
        if (pass.over) return;

        const result = this.#encodeResult(step, value);
        if (!pass.hasTurn()) await unfollowed(pass.turnToEnd(step));
        if (result !== undefined && !pass.over) setResult(step, result);
      } catch (error) {
        scope.over = true;
        if (pass.over) return;
        crashIfOutOfMemory(error);
        await this.#noteFailure(scope, attempt, config, ctx, error);
        await unfollowed(pass.turnToEnd(step));
        scope.failures?.forEach((failure) => this.#repeatWithOuter(failure));
      }
    } finally {
      if (scope.failures) pass.abandonWaitsInside(step);
      pass.endStep();
    }

    attempt.ended = Date.now();
    step.pass = undefined;
    if (pass.over) return;
    if (step.due) this.#save(step);
    else this.#finish(step, attempt.ended);
    takeFrame(caller);
  }

  /** Returns the error of an attempt that was running when its object ended, or undefined if it begins again. */
  #judgeLostAttempt(step: Step): Error | undefined {
    const { crash } = this.#run;
    if (crash && crash.pass === step.pass) return namedError('WorkflowInternalError', crash.message);
    if (step.pass! <= (this.#run.shortage ?? 0)) return undefined;
    step.interruptions = (step.interruptions ?? 0) + 1;
    if (step.interruptions < interruptionsPerAttempt) return undefined;
    return namedError('WorkflowInternalError', `the step was interrupted ${interruptionsPerAttempt} times in a row`);
  }

  #encodeResult(step: Step, value: unknown): string | undefined {
    if (value === undefined) return undefined;
    if (value instanceof ReadableStream) return void this.#abort(unsupported(`a stream as the result of the step "${step.name}"`, 'write it to a blob store, and return its key'));
    try {
      return encodeValue(value);
    } catch (error) {
      if (error instanceof RangeError) throw namedError('WorkflowInternalError', `Step ${step.name}-${step.count} output is too large. Maximum allowed size is 1MiB.`);
      if (failureOf(error).name !== 'DataCloneError') throw error;
      return void this.#abort(fatalError(`The execution of the Workflow instance was terminated, as the step "${step.name}" returned a value which is not serialisable`));
    }
  }

  /** Sets the time of the next attempt, or else the step's error. */
  async #noteFailure({ step, frame }: Scope, attempt: Attempt, config: StepConfig, ctx: StepContext, error: unknown): Promise<void> {
    const failure = failureOf(error);
    console.warn('attempt %d of the step "%s" failed:', attempt.number, step.name, error);
    attempt.error = { name: failure.name, message: failure.message.slice(0, maxAttemptMessage) };
    step.interruptions = undefined;
    if (attempt.number > config.retries.limit || !isRetryable(error)) return void (step.error = failure);

    try {
      this.#setDue(step, await retryDelay(frame, config, ctx, errorOf(failure)));
    } catch (thrown) {
      step.error = failureOf(thrown);
    }
  }
}

function addAttempt(step: Step): Attempt {
  const { attempts } = step;
  const attempt = { number: attempts ? attempts.at(-1)!.number + 1 : 1, started: Date.now() };
  step.attempts = attempts ? [...attempts, attempt].slice(-keptAttempts) : [attempt];
  return attempt;
}

/**
 * A queue that callbacks share starts a job in the scope of the one before it, so the error can reach a callback that is running.
 * Its retry would not find the inner steps that were recorded under the other's name, and repeat them.
 */
function lateCallError(name: string, { step }: Scope): Error {
  return new NonRetryableError(`Step "${name}" was called inside the step "${step.name}", whose attempt has ended: call and await it in its own step's callback, not through a queue that steps share`);
}

/** Returns a step whose failure does not count in the present attempt of its outer step, as if it had not run. */
const reopen = (step: Step): Step => (step.again ? withoutOutcome(step) : step);
