// A pass is one execution of run(). This file decides when its steps may go on, and steps.ts what they do.
//
// A step that has to wait is a promise that stays pending, never an exception, so catch and finally see no interruption. Steps
// start only while the object's alarm handler is running. The alarm stays stored meanwhile, so the next primary repeats it.
//
// Steps go on in turns. After one has ended, the program gets as far as it can before the next does. Its path thus depends only on
// the order in which the steps have ended, and not on the lengths of its promise chains, so a replay in that order repeats it.
import { prepare, prepareSignal } from '../host.ts';
import { engineClearTimeout, engineSetTimeout } from '../runtime/engine.ts';
import { queuedJobs } from '../runtime/jobs.ts';
import { maxTimerDelay } from './attempts.ts';
import { outermost, type Run, type Step } from './history.ts';

/** An alarm may run for 15 minutes, so after this time the next one continues the pass. */
const alarmSlice = 10 * 60_000;
/** A replay gets the limits of a new event after this many milliseconds. */
const replaySlice = 50;
/** How long later steps wait for a recorded one that run() has not called. It may await other work first, or have changed. */
const missingStepPatience = 5000;

/** A step that waits for its turn. The lowest rank goes first, and then the step that began first. */
interface Turn {
  rank: number;
  step: Step;
  resolve(this: void): void;
}

const hostBeginStep = prepare<boolean>('workflow.beginStep');
const hostEndStep = prepareSignal('workflow.endStep');
/** Commits the writes so far, and renews the limits of an event. */
export const renew = prepareSignal('workflow.renew');
/** Lets the writes so far survive a crash of the object, without the cost of a commit. The next write undoes that. */
export const checkpoint = prepareSignal('workflow.checkpoint');

export const forever = (): Promise<never> => new Promise(() => {});

export class Pass {
  /** The number of callbacks that are running. */
  running = 0;
  /** Set while the instance waits for the callbacks to finish, so that it can pause. */
  pausing = false;
  /** Nothing of a pass that is over is recorded. */
  over = false;
  /** The highest order among the steps of run() itself that have ended in this pass. */
  reached = 0;

  readonly #run: Run;
  readonly #needsAlarm: () => void;
  /** The callbacks that wait to start. They go first. */
  readonly #starts: (() => void)[] = [];
  /** The recorded steps by their order. They end before all others. */
  readonly #replays: Turn[] = [];
  /** By the time at which they are due. */
  #waits: Turn[] = [];
  /** The callbacks that have returned, by the time at which they did. */
  readonly #ready: Turn[] = [];
  /** The waits that have outlasted the attempt of their outer step. They go on only while no other step is open. */
  readonly #abandoned: Turn[] = [];
  /** Set from advance until the pass only waits. */
  #advancing = false;
  /** The node is about to end the object, and lets no step start. */
  #stopping = false;
  #endAlarm: (() => void) | undefined;
  #checkTimer: ReturnType<typeof engineSetTimeout> | undefined;
  #isCheckImmediate = false;
  #renewedAt = Date.now();
  #missingSince: number | undefined;

  /** needsAlarm is called if code outside of steps reaches a step while no alarm is running. */
  constructor(run: Run, needsAlarm: () => void) {
    this.#run = run;
    this.#needsAlarm = needsAlarm;
  }

  /** Lets steps run. It resolves when the pass is over or only waits, or when the alarm has to end. */
  advance(): Promise<void> {
    this.#advancing = true;
    this.checkSoon();
    return new Promise((resolve) => {
      const timer = setTimeout(() => this.#endAlarm?.(), alarmSlice);
      this.#endAlarm = () => {
        clearTimeout(timer);
        this.#endAlarm = undefined;
        resolve();
      };
    });
  }

  /** The time at which the pass needs the next alarm. */
  get wakes(): number {
    return this.#advancing || this.#stopping || this.#replays.length > 0 ? 0 : (this.#waits[0]?.rank ?? Infinity);
  }

  get hasOpenSteps(): boolean {
    return this.running > 0 || this.#waits.length > 0;
  }

  get awaitsEvent(): boolean {
    return this.#waits.some(({ step }) => step.eventType !== undefined);
  }

  end(): void {
    this.over = true;
    this.#cancelCheck();
    for (const start of this.#starts.splice(0)) start();
    for (const { resolve } of this.#ready.splice(0)) resolve(); // the node counts these steps as running
    this.#endAlarm?.();
  }

  /** Resolves in a turn from a time on, or when the step's event has arrived. */
  wait(step: Step, due: number): Promise<void> {
    return this.#enqueue(this.#waits, due, step);
  }

  /** Resolves when no other step is open. Such a wait has usually lost a race, but run() may also have nothing else to go on with. */
  waitAsLastResort(step: Step): Promise<void> {
    return this.#enqueue(this.#abandoned, 0, step);
  }

  /** Sets aside the waits inside a step whose attempt has ended, so that the instance does not wake for them. */
  abandonWaitsInside(outer: Step): void {
    for (const wait of this.#waits) if (wait.step.outer === outer.position) insert(this.#abandoned, wait);
    this.#waits = this.#waits.filter(({ step }) => step.outer !== outer.position);
  }

  /** Resolves in the turn of a step that has ended before. */
  replay(step: Step): Promise<void> {
    return this.#enqueue(this.#replays, step.order!, step);
  }

  /** Reports whether a callback can start without waiting: no other code is at work, and no other callback is ahead. */
  mayStart(): boolean {
    return this.over || (this.#starts.length === 0 && queuedJobs() === 0);
  }

  /** Resolves in a turn in which a callback can start. */
  turnToStart(): Promise<void> {
    this.checkSoon();
    return new Promise((resolve) => this.#starts.push(resolve));
  }

  /** Resolves in a turn in which a running step can end. */
  turnToEnd(step: Step): Promise<void> {
    return this.over ? Promise.resolve() : this.#enqueue(this.#ready, Date.now(), step);
  }

  /** Reports whether a running step can end without waiting: the program has got as far as it can, and no other step is ahead. */
  hasTurn(): boolean {
    const isFirst = !this.#isCheckImmediate && this.#replays.length === 0 && this.#ready.length === 0;
    return isFirst && queuedJobs() === 0 && !this.#isMissing(this.#run.reached);
  }

  noteEvent(type: string): void {
    const now = Date.now();
    for (const wait of this.#waits) if (wait.step.eventType === type) wait.rank = Math.min(wait.rank, now);
    this.#waits.sort(compareTurns);
    this.checkSoon();
  }

  /** Reports whether a callback may start now. If so, the caller must call endStep. Otherwise it must wait, and ask again. */
  beginStep(): boolean {
    const isPaused = this.pausing && this.running === 0; // a running step may be waiting for this one
    if (this.over || !this.#advancing || isPaused) return false;
    this.#stopping ||= !hostBeginStep('');
    if (!this.#stopping) this.running++;
    return !this.#stopping;
  }

  endStep(): void {
    hostEndStep();
    this.running--;

    // Other steps that want a turn have asked for a check themselves.
    if (this.pausing || this.#stopping || this.#waits.length > 0 || this.#abandoned.length > 0) this.checkSoon();
  }

  #enqueue(queue: Turn[], rank: number, step: Step): Promise<void> {
    return new Promise((resolve) => {
      if (this.over) return;
      insert(queue, { rank, step, resolve });
      if (this.#advancing) this.checkSoon();
      else this.#needsAlarm();
    });
  }

  /** The check is a task of its own, so that the program has got as far as it can. The engine's timers are the cheapest tasks. */
  checkSoon(delay = 0): void {
    if (this.#isCheckImmediate || !this.#advancing || this.over) return;
    this.#cancelCheck();
    this.#isCheckImmediate = delay === 0;
    this.#checkTimer = engineSetTimeout(this.#check, Math.min(delay, maxTimerDelay));
  }

  #cancelCheck(): void {
    if (this.#checkTimer !== undefined) engineClearTimeout(this.#checkTimer);
    this.#checkTimer = undefined;
    this.#isCheckImmediate = false;
  }

  readonly #check = (): void => {
    this.#checkTimer = undefined;
    this.#isCheckImmediate = false;

    const start = this.#starts.shift();
    if (start) {
      this.checkSoon();
      return start();
    }

    const now = Date.now();
    const isPaused = this.pausing && this.running === 0;
    const isHeld = this.#stopping || isPaused;
    const queue = isPaused ? undefined : this.#nextQueue(now);
    if (queue) {
      this.#giveTurn(queue, now);
    } else if (this.running === 0 && (isHeld || (this.#waits.length > 0 && this.#replays.length === 0 && this.#waits[0].rank > now))) {
      this.#advancing = false;
      this.#endAlarm?.();
    } else if (!isHeld && this.#waits.length > 0) {
      this.checkSoon(this.#waits[0].rank - now);
    } else if (!this.hasOpenSteps && this.#abandoned.length > 0) {
      this.checkSoon(this.#abandoned[0].rank - now);
    }
  };

  /** Returns the queue whose first step can go on now. */
  #nextQueue(now: number): Turn[] | undefined {
    if (this.#replays.length > 0) return this.#replays;
    const wait = this.#stopping ? undefined : this.#waits[0];
    const ready = this.#ready[0];
    if (wait && wait.rank <= now && (!ready || wait.rank < ready.rank)) return this.#waits;
    if (ready) return this.#ready;
    return !this.hasOpenSteps && this.#abandoned[0]?.rank <= now ? this.#abandoned : undefined;
  }

  #giveTurn(queue: Turn[], now: number): void {
    const { step, resolve } = queue[0];
    const isReplay = queue === this.#replays;
    const predecessor = isReplay ? step.after : this.#run.reached;
    if (this.#isMissing(predecessor)) {
      const left = (this.#missingSince ??= now) + missingStepPatience - now;
      if (left > 0) return this.checkSoon(left);
      this.#run.skipped = Math.max(predecessor!, this.#run.reached ?? 0);
    }
    this.#missingSince = undefined;

    if (isReplay) {
      if ((step.outer ?? outermost) === outermost) this.reached = Math.max(this.reached, step.order!);
      if (Math.abs(now - this.#renewedAt) > replaySlice) {
        this.#renewedAt = now;
        renew();
      }
    }
    queue.shift();
    if (queue !== this.#ready || queue.length > 0) this.checkSoon(); // otherwise endStep decides
    resolve();
  }

  /** Reports whether the replay has yet to reach the step of run() with an order. */
  #isMissing(order: number | undefined): boolean {
    return order !== undefined && order > this.reached && order > (this.#run.skipped ?? 0);
  }
}

const compareTurns = (a: Turn, b: Turn): number => a.rank - b.rank || a.step.position - b.step.position;

function insert(queue: Turn[], turn: Turn): void {
  let at = queue.length;
  for (let low = 0; low < at; ) {
    const middle = (low + at) >> 1;
    if (compareTurns(queue[middle], turn) <= 0) low = middle + 1;
    else at = middle;
  }
  if (at === queue.length) queue.push(turn);
  else queue.splice(at, 0, turn);
}
