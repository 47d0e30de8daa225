// A pass is one execution of run(). This file decides when its steps may go on, and steps.ts what they do.
//
// A step that has to wait is a promise that stays pending, never an exception, so catch and finally see no interruption. Steps
// start only while the object's alarm handler is running. The alarm stays stored meanwhile, so the next primary repeats it.
import { prepare, prepareSignal } from '../host.ts';
import { maxTimerDelay } from './attempts.ts';

/** An alarm may run for 15 minutes, so after this time the next one continues the pass. */
const alarmSlice = 10 * 60_000;
/** After this many milliseconds without a pause, the object takes its other events. */
const turnLength = 50;

interface Wait {
  due: number;
  eventType?: string;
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

  readonly #needsAlarm: () => void;
  readonly #waits = new Set<Wait>();
  #replays: { order: number; resolve(this: void): void }[] = [];
  /** Set from advance until the pass only waits. */
  #advancing = false;
  /** The node is about to end the object, and lets no step start. */
  #stopping = false;
  #endAlarm: (() => void) | undefined;
  #checkTimer: ReturnType<typeof setTimeout> | undefined;
  /** When the latest timer was set that tells whether the turn has ended. */
  #markedAt = 0;
  #isSameTurn = false;

  /** needsAlarm is called if code outside of steps reaches a step while no alarm is running. */
  constructor(needsAlarm: () => void) {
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
    return this.#advancing || this.#stopping ? 0 : this.#earliestWait();
  }

  get awaitsEvent(): boolean {
    for (const { eventType } of this.#waits) if (eventType !== undefined) return true;
    return false;
  }

  end(): void {
    this.over = true;
    clearTimeout(this.#checkTimer);
    this.#endAlarm?.();
  }

  /** Resolves at a time, or when an event of a type arrives. It never does in the present turn, or before a replayed step. */
  wait(due: number, eventType?: string): Promise<void> {
    return new Promise((resolve) => {
      if (this.over) return;
      this.#waits.add({ due, eventType, resolve });
      if (this.#advancing) this.checkSoon();
      else this.#needsAlarm();
    });
  }

  noteEvent(type: string): void {
    for (const wait of this.#waits) if (wait.eventType === type) wait.due = Math.min(wait.due, Date.now());
    this.checkSoon();
  }

  /** Recorded steps that are asked for together resolve in the order in which they ended, so a race has the same winner again. */
  replay(order: number): Promise<void> {
    return new Promise((resolve) => {
      if (this.#replays.push({ order, resolve }) > 1) return;
      if (!this.#isLongTurn()) return void Promise.resolve().then(() => this.#releaseReplays());
      setTimeout(() => (renew(), this.#releaseReplays()));
    });
  }

  #releaseReplays(): void {
    const replays = this.#replays;
    this.#replays = [];
    if (this.over) return;
    for (const { resolve } of replays.sort((a, b) => a.order - b.order)) resolve();
    if (this.#waits.size > 0) this.checkSoon();
  }

  /** Reports whether a callback may start now. If so, the caller must call endStep. Otherwise it must wait, and ask again. */
  beginStep(): boolean {
    const isPaused = this.pausing && this.running === 0; // a running step may be waiting for this one
    if (this.over || !this.#advancing || isPaused || this.#isLongTurn()) return false;
    this.#stopping ||= !hostBeginStep('');
    if (!this.#stopping) this.running++;
    return !this.#stopping;
  }

  endStep(): void {
    hostEndStep();
    this.running--;
    if (this.#waits.size > 0 || this.pausing) this.checkSoon();
  }

  #isLongTurn(): boolean {
    if (Math.abs(Date.now() - this.#markedAt) <= turnLength) return false; // a timer for each step would be expensive
    if (this.#isSameTurn) return true;
    this.#markedAt = Date.now();
    this.#isSameTurn = true;
    setTimeout(() => (this.#isSameTurn = false));
    return false;
  }

  /** The check is a task of its own, so that run() has got as far as it can. */
  checkSoon(delay = 0): void {
    clearTimeout(this.#checkTimer);
    if (this.#advancing && !this.over) this.#checkTimer = setTimeout(() => this.#check(), delay);
  }

  #check(): void {
    if (this.#replays.length > 0) return; // their release checks again
    const isHeld = this.#stopping || (this.pausing && this.running === 0);
    const now = Date.now();
    const due = isHeld ? [] : [...this.#waits].filter((wait) => wait.due <= now);
    if (due.length > 0) {
      for (const wait of due.sort((a, b) => a.due - b.due)) {
        this.#waits.delete(wait);
        wait.resolve();
      }
      this.checkSoon();
    } else if (this.running === 0 && (isHeld || this.#waits.size > 0)) {
      this.#advancing = false;
      this.#endAlarm?.();
    } else if (!isHeld && this.#waits.size > 0) {
      this.checkSoon(Math.min(this.#earliestWait() - now, maxTimerDelay));
    }
  }

  #earliestWait(): number {
    let earliest = Infinity;
    for (const { due } of this.#waits) earliest = Math.min(earliest, due);
    return earliest;
  }
}
