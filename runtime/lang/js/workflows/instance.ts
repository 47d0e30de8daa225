// The Durable Object that is an instance of a Workflow. Requests change its Run, and its alarm does the work that follows.
import { host } from '../host.ts';
import type { DurableObjectStorage } from '../objects/storage.ts';
import { decode } from '../platform/clone.ts';
import type { WorkflowConfig } from '../platform/config.ts';
import { cache } from '../platform/purge.ts';
import { DurableObject, loopback } from '../rpc/classes.ts';
import { waitUntil } from '../runtime/background.ts';
import { logException } from '../runtime/console.ts';
import { instance } from '../runtime/engine.ts';
import type { Env } from '../runtime/env.ts';
import { ignore } from '../web/source.ts';
import { failureOf } from './attempts.ts';
import { callObject } from './call.ts';
import { describe, summarize } from './describe.ts';
import { addEvent, read, readEncoded, readStep, remove, removeAll, removeFrom, write, writeEncoded, writeRun, type Run } from './history.ts';
import { crashIfOutOfMemory } from './memory.ts';
import { Pass, renew } from './pass.ts';
import { encodeValue, indexName, isFinal, isValidId, milliseconds, namedError, Refusal, withoutUndefined, type InstanceReply, type InstanceRequest, type StepName } from './protocol.ts';
import { Steps } from './steps.ts';

const defaultStepLimit = 10_000;
const defaultRetention = milliseconds('30 days');
const maxRetention = milliseconds('100 years');
/** An object hibernates after this long. The index does not learn of shorter waits. */
const shortWait = 10_000;
/** An instance with so many steps stays awake for a wait of up to warmWait, which costs less than its replay. */
const longHistory = 100;
const warmWait = 100_000;
/** When a report to the index is repeated: if the object has ended during it, and if it has failed. */
const reportCheck = 3000;
const reportRetry = 30_000;
/** Most new instances finish or begin a long wait within this time, and then need one report instead of two. */
const firstReportDelay = 2000;

export interface ObjectState {
  id: { name?: string; jurisdiction?: string };
  storage: DurableObjectStorage;
}

type Entrypoint = new (ctx: object, env: Env) => { run(event: object, step: object): unknown };

export class Instance extends DurableObject {
  readonly #workflow: string;
  readonly #config: WorkflowConfig;
  readonly #state: ObjectState;
  readonly #id: string;
  #run = read<Run>('run');
  #pass: Pass | undefined;
  #inAlarm = false;
  /** The object is about to be reset, because callbacks are running that must stop. */
  #resetting = false;
  #reporting = false;
  #reportAfter = 0;
  /** Set while the index need not know that a new instance is running. */
  #firstReportTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(state: ObjectState, env: Env, workflow: string, config: WorkflowConfig) {
    super(state, env);
    this.#workflow = workflow;
    this.#config = config;
    this.#state = state;
    this.#id = state.id.name ?? '';
    if (this.#run) this.#recover(this.#run);
  }

  /** Applies what has happened while the object did not run: a restore, a crash or a shortage. */
  #recover(run: Run): void {
    if (read('shortage')) {
      remove('shortage');
      run.shortage = run.passes;
      writeRun(run);
    }

    const message = read<string>('crash');
    const isRestored = isActive(run) && run.confirmed < host<number>('storage.restoredAt');
    if (message === undefined && !isRestored) return;

    remove('crash');
    if (isRestored) Object.assign(run, { status: 'paused', pausedBy: 'restore' });
    else if (run.running > 0) run.crash = { pass: run.passes, message: message! };
    else if (run.status === 'running' || (run.status === 'queued' && run.passes === 0)) this.#fail(run, namedError('WorkflowInternalError', message!));
    this.#save();
  }

  /** Answers the binding. A request that comes again with the same token has no further effect. */
  handle(request: InstanceRequest, token: string): InstanceReply {
    try {
      const run = this.#apply(request, token);
      const output = request.op === 'status' && run.status === 'complete' ? readEncoded('output') : undefined;
      return withoutUndefined({ status: run.status as InstanceReply['status'], output, error: run.error });
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      return { refusal: { code: error.code, message: error.reason } };
    }
  }

  /** Answers the node. */
  administer(request: { op: string; params?: unknown; payload?: unknown; offset?: number; limit?: number }, token: string): string {
    try {
      if (request.op === 'show') return JSON.stringify(describe(this.#id, this.#existing(), request));
      const encoded = { ...request, params: encodeValue(request.params ?? {}), payload: encodeValue(request.payload) };
      const before = this.#run && summarize(this.#id, this.#run);
      const run = this.#apply(encoded as InstanceRequest, token);
      return JSON.stringify(run.status === 'deleted' ? (before ?? {}) : summarize(this.#id, run));
    } catch (error) {
      return JSON.stringify({ refusal: error instanceof Refusal ? { code: error.code, message: error.reason } : { code: 'body', message: failureOf(error).message } });
    }
  }

  #existing(): Run {
    if (!this.#run || this.#run.status === 'deleted') throw new Refusal('instance.not_found', 'Instance does not exist');
    return this.#run;
  }

  #apply(request: InstanceRequest, token: string): Run {
    if ((this.#state.id.jurisdiction ?? '') !== (this.#config.jurisdiction ?? '')) {
      throw new Refusal('instance.wrong_jurisdiction', `The binding must have the same jurisdiction as the Workflow, which is ${this.#config.jurisdiction ?? 'none'}`);
    }
    if (request.op === 'status') return this.#existing();
    if (this.#run && read(`call/${token}`)) return this.#run;

    const run = request.op === 'create' ? this.#create(request) : this.#existing();
    if (request.op === 'event') this.#addEvent(run, request.type, request.payload);
    else if (request.op === 'pause') this.#pause(run);
    else if (request.op === 'resume') this.#resume(run);
    else if (request.op === 'terminate') this.#terminate(run);
    else if (request.op === 'restart') this.#restart(run, request.from);
    else if (request.op === 'delete') this.#delete(run);
    else if (request.op !== 'create') throw new Refusal('body', 'The Workflow does not know this request: deploy its function again');
    write(`call/${token}`, true);
    this.#save();
    return run;
  }

  #create({ params, retention, schedule }: InstanceRequest & { op: 'create' }): Run {
    if (!isValidId(this.#id)) throw new Refusal('instance.invalid_id', 'Instance has invalid id');
    if (this.#run && this.#run.status !== 'deleted') throw new Refusal('instance.already_exists', `Workflow instance with id "${this.#id}" already exists`);

    writeEncoded('params', params);
    clearTimeout(this.#firstReportTimer);
    this.#firstReportTimer = setTimeout(() => {
      this.#firstReportTimer = undefined;
      if (this.#run) this.#save();
    }, firstReportDelay);

    const counters = { pausedFor: 0, begun: 0, events: 0, passes: 0, running: 0 };
    return (this.#run = { status: 'queued', created: Date.now(), confirmed: confirmationTime(), retention, schedule, ...counters });
  }

  #addEvent(run: Run, type: string, payload: string): void {
    if (typeof type !== 'string' || !type || type.length > 100) throw new Refusal('body', 'The type of an event must be a text of 1 to 100 characters');
    if (isFinal(run.status)) throw new Refusal('instance.not_running', `Cannot send an event to an instance that is ${run.status}`);
    addEvent(run, type, { time: Date.now(), payload });
    this.#pass?.noteEvent(type);
    if (run.status === 'waiting') run.wakes = Math.min(run.wakes!, this.#pass?.wakes ?? 0);
  }

  #pause(run: Run): void {
    // The order to resume all restored instances must not undo this pause.
    if (run.pausedBy === 'restore') Object.assign(run, { pausedBy: 'user', pausedAt: Date.now() });
    if (!isActive(run)) return;
    if (this.#pass?.running) {
      this.#pass.pausing = true;
      run.status = 'waitingForPause';
    } else {
      this.#endPass();
      Object.assign(run, { status: 'paused', pausedBy: 'user', pausedAt: Date.now() });
    }
  }

  #resume(run: Run): void {
    if (run.status !== 'paused' && run.status !== 'waitingForPause') return;
    if (this.#pass) {
      this.#pass.pausing = false;
      this.#pass.checkSoon();
    }
    run.pausedFor += Math.max(0, Date.now() - (run.pausedAt ?? Infinity));
    Object.assign(run, { status: this.#pass ? 'running' : 'queued', confirmed: confirmationTime(), pausedBy: undefined, pausedAt: undefined });
  }

  #terminate(run: Run): void {
    if (isFinal(run.status)) throw new Refusal('instance.cannot_terminate', 'Cannot terminate instance since its on a finite state');
    this.#interruptPass();
    this.#finish(run, 'terminated');
  }

  #restart(run: Run, from: StepName | undefined): void {
    const first = from ? readStep({ type: from.type ?? 'do', name: from.name, count: from.count ?? 1 }) : { position: 0 };
    if (!first) throw new Refusal('instance.cannot_restart', `Step "${from!.name}" not found in execution history`);

    this.#interruptPass();
    removeFrom(first);
    const cleared = { ended: undefined, error: undefined, crash: undefined, pausedBy: undefined, pausedAt: undefined };
    Object.assign(run, { status: 'queued', confirmed: confirmationTime(), begun: first.position, running: 0, skipped: run.reached, ...cleared });
  }

  #delete(run: Run): void {
    this.#interruptPass();
    removeAll();
    Object.assign(run, { status: 'deleted', error: undefined });
  }

  async alarm(): Promise<void> {
    const run = this.#run;
    if (!run) return;
    if (isFinal(run.status) && Date.now() >= this.#expiryOf(run)) this.#delete(run);

    const isDue = run.status !== 'waiting' || Date.now() >= run.wakes!;
    if (run.status === 'waitingForPause' && !this.#pass) this.#pause(run);
    else if (isActive(run) && isDue && !this.#resetting) await this.#advance(run);
    if (this.#run) this.#save();
  }

  async #advance(run: Run): Promise<void> {
    this.#inAlarm = true;
    const isFirst = run.passes === 0;
    const isNew = !this.#pass;
    const pass = (this.#pass ??= new Pass(run, () => this.#wakeNow(run)));
    if (isNew) Object.assign(run, { passes: run.passes + 1, running: 0 });
    if (!pass.pausing) run.status = 'running';

    // The next object tells by the committed status where this one has crashed. An instance without passes has nothing else
    // that could crash, so its status is committed with its first step.
    if (!isFirst) this.#save();
    renew();
    if (isFirst) this.#save();

    const advanced = pass.advance();
    if (isNew) void this.#execute(run, pass);
    await advanced;
    this.#inAlarm = false;

    const wait = pass.wakes - Date.now();
    if (pass.over) return;
    if (pass.pausing) return this.#pause(run);
    if (wait > 0) Object.assign(run, { status: 'waiting', wakes: pass.wakes });
    if (wait >= shortWait && wait < warmWait && run.begun >= longHistory) setTimeout(ignore, wait);
  }

  #wakeNow(run: Run): void {
    if (run.status !== 'waiting') return;
    run.status = 'running';
    this.#save();
  }

  async #execute(run: Run, pass: Pass): Promise<void> {
    const fail = (error: unknown): void => {
      this.#fail(run, error);
      this.#save();
    };
    const event = { timestamp: new Date(run.created), instanceId: this.#id, workflowName: this.#workflow, ...(run.schedule && { schedule: run.schedule }) };
    const ctx = { waitUntil, passThroughOnException: ignore, props: {}, exports: loopback, cache };
    const step = new Steps(run, pass, this.#config.steps ?? defaultStepLimit, fail).forProgram();

    try {
      const Class = instance.program![this.#config.className!] as Entrypoint;
      const output = await new Class(ctx, this.env).run({ payload: decode(readEncoded('params')!), ...event }, step);
      if (pass.over) return;
      if (output !== undefined) writeEncoded('output', encodeValue(output));
    } catch (error) {
      if (pass.over) return;
      crashIfOutOfMemory(error);
      return fail(error);
    }
    this.#finish(run, 'complete');
    this.#save();
  }

  #fail(run: Run, error: unknown): void {
    logException(error);
    run.error = failureOf(error);
    host('workflow.failed', `${run.error.name}: ${run.error.message}`);
    this.#finish(run, 'errored');
  }

  #finish(run: Run, status: 'complete' | 'errored' | 'terminated'): void {
    this.#endPass();
    Object.assign(run, { status, ended: Date.now(), running: 0, pausedBy: undefined });
  }

  #endPass(): void {
    this.#pass?.end();
    this.#pass = undefined;
  }

  /** Only the end of the object stops a callback. By then, the present request has its reply. */
  #interruptPass(): void {
    if (this.#pass?.running) {
      this.#resetting = true;
      setTimeout(() => host('workflow.reset'));
    }
    this.#endPass();
  }

  #expiryOf(run: Run): number {
    const retention = run.status === 'errored' ? (run.retention?.error ?? this.#config.errorRetention) : (run.retention?.success ?? this.#config.successRetention);
    return run.ended! + Math.min(retention ?? defaultRetention, maxRetention);
  }

  /** Stores the Run together with the alarm that it needs. */
  #save(): void {
    const run = this.#run!;
    writeRun(run);
    const key = indexKeyOf(run);
    const isReported = run.indexed === key;
    const isDeferred = this.#firstReportTimer !== undefined && isRunningKey(key);
    if (!isReported && !isDeferred && !this.#reporting && Date.now() >= this.#reportAfter) waitUntil(this.#report(run, key));
    if (this.#inAlarm) return; // the running alarm stays stored, and ends with another save

    let due = Infinity;
    if (isActive(run)) due = run.status === 'waiting' ? run.wakes! : 0;
    else if (isFinal(run.status)) due = this.#expiryOf(run);
    if (!isReported) due = Math.min(due, Math.max(this.#reportAfter, Date.now() + reportCheck));
    host('storage.setAlarm', due === Infinity ? 0 : Math.max(Math.ceil(due), Date.now()));
  }

  async #report(run: Run, key: string): Promise<void> {
    clearTimeout(this.#firstReportTimer);
    this.#firstReportTimer = undefined;

    const summary = run.status === 'deleted' ? undefined : { ...summarize(this.#id, run), ...(isRunningKey(key) && { status: 'running', wakes: undefined }) };
    this.#reporting = true;
    try {
      const resumedAt = await callObject<number | undefined>(this.#workflow, indexName, 'report', [this.#id, run.confirmed, summary && withoutUndefined(summary)]);
      run.indexed = key;
      if (resumedAt && run.pausedBy === 'restore' && resumedAt >= host<number>('storage.restoredAt')) this.#resume(run);
    } catch {
      this.#reportAfter = Date.now() + reportRetry; // the node reports why objects cannot be called
    }
    this.#reporting = false;

    const present = this.#run!;
    if (present.status === 'deleted' && present.indexed === indexKeyOf(present)) {
      this.#run = undefined;
      removeAll();
    } else {
      this.#save();
    }
    if (this.#mayHibernate(present)) host('workflow.hibernate');
  }

  /** Reports whether the object need not wait for shortWait before it hibernates. An event, however, may come at any time. */
  #mayHibernate(run: Run): boolean {
    if (run.status !== 'waiting') return !isActive(run);
    return run.wakes! - Date.now() > shortWait && !this.#pass?.awaitsEvent;
  }
}

const isActive = ({ status }: Run): boolean => status !== 'paused' && status !== 'deleted' && !isFinal(status);

/** The clock of the node that restored the data may be ahead. */
const confirmationTime = (): number => Math.max(Date.now(), host<number>('storage.restoredAt'));

const isRunningKey = (key: string): boolean => key.startsWith('running');

/** Changes whenever the index needs a report. */
function indexKeyOf(run: Run): string {
  if (!isActive(run)) return `${run.status} ${run.confirmed} ${run.pausedBy ?? ''}`;
  const waiting = `waiting ${run.confirmed} ${run.wakes}`;
  const isLongWait = run.status === 'waiting' && (run.indexed === waiting || run.wakes! - Date.now() > shortWait);
  return isLongWait ? waiting : `running ${run.confirmed}`;
}
