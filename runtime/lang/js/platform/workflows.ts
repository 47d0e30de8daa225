// Bindings to Workflows, and their schedules. The instances run in Durable Objects (workflow-objects.ts).
import { loopback } from '../rpc/classes.ts';
import { callObject } from '../workflows/call.ts';
import { encodeValue, isValidId, milliseconds, namedError, Refusal, unsupported, withoutUndefined, type InstanceReply, type InstanceRequest, type StepName } from '../workflows/protocol.ts';
import { decode } from './clone.ts';
import { bind, config, triggerOf } from './config.ts';
import { adapters } from './entry.ts';

interface CreateOptions {
  id?: string;
  params?: unknown;
  retention?: { successRetention?: unknown; errorRetention?: unknown };
  locationHint?: string;
}

interface BatchError {
  index?: number;
  id: string;
  code: number;
  message: string;
}

const maxBatch = 100;

/** Cloudflare's codes for the errors in a batch. */
const batchCodes: Record<string, number | undefined> = { body: 10002, 'instance.not_found': 10400, 'instance.already_exists': 10405, 'instance.duplicate_in_batch': 10415 };

async function send(workflow: string, id: string, request: InstanceRequest, locationHint?: string): Promise<InstanceReply> {
  const reply = await callObject<InstanceReply>(workflow, id, 'handle', [request, crypto.randomUUID()], locationHint);
  if (reply.refusal) throw new Refusal(reply.refusal.code, reply.refusal.message);
  return reply;
}

function encodeArgument(value: unknown, what: string): string {
  try {
    return encodeValue(value);
  } catch (error) {
    throw new Refusal('body', `Provided ${what} are ${error instanceof RangeError ? `too large: ${error.message}` : 'not serializable'}`);
  }
}

class WorkflowInstance {
  readonly #workflow: string;

  constructor(workflow: string, readonly id: string) {
    this.#workflow = workflow;
  }

  async #send(request: InstanceRequest): Promise<InstanceReply> {
    try {
      return await send(this.#workflow, this.id, request);
    } catch (error) {
      throw error instanceof Refusal ? namedError('WorkflowError', error.message) : error;
    }
  }

  async status(): Promise<object> {
    const { status, output, error } = await this.#send({ op: 'status' });
    return { status, output: output === undefined ? null : decode(output), error };
  }

  async sendEvent({ type, payload }: { type: string; payload?: unknown }): Promise<void> {
    await this.#send({ op: 'event', type, payload: encodeArgument(payload, 'event data') });
  }

  async pause(): Promise<void> {
    await this.#send({ op: 'pause' });
  }

  async resume(): Promise<void> {
    await this.#send({ op: 'resume' });
  }

  async terminate(options?: { rollback?: boolean }): Promise<void> {
    if (options?.rollback) throw unsupported('terminate({ rollback: true })', 'send an event that makes the instance undo its work');
    await this.#send({ op: 'terminate' });
  }

  async restart(options?: { from?: StepName }): Promise<void> {
    await this.#send({ op: 'restart', from: options?.from });
  }

  async delete(): Promise<void> {
    await this.#send({ op: 'delete' });
  }

  async subscribe(): Promise<never> {
    throw unsupported('subscribe() on a Workflow instance', 'poll status(), or let the steps report to a Durable Object');
  }
}

class Workflow {
  readonly #name: string;

  constructor(name: string) {
    this.#name = name;
  }

  async create(given?: CreateOptions | null): Promise<WorkflowInstance> {
    const options = given ?? {};
    checkOptions(options, 'Instance has invalid id');
    return this.#create(options.id ?? crypto.randomUUID(), options);
  }

  async #create(id: string, { params, retention, locationHint }: CreateOptions): Promise<WorkflowInstance> {
    const [success, error] = [retention?.successRetention, retention?.errorRetention].map((value) => (value === undefined ? undefined : milliseconds(value)));
    await send(this.#name, id, { op: 'create', params: encodeArgument(params ?? {}, 'instance parameters'), retention: withoutUndefined({ success, error }) }, locationHint);
    return new WorkflowInstance(this.#name, id);
  }

  async get(id: string): Promise<WorkflowInstance> {
    try {
      if (!isValidId(id)) throw new Refusal('instance.not_found', '');
      await send(this.#name, id, { op: 'status' });
    } catch (error) {
      throw error instanceof Refusal && error.code === 'instance.not_found' ? new Error(error.code) : error;
    }
    return new WorkflowInstance(this.#name, id);
  }

  /** With an array, it returns the new instances and omits the IDs that exist. */
  async createBatch(options: CreateOptions[] | (CreateOptions & { count?: number; instances?: CreateOptions[] })): Promise<unknown> {
    const batch = Array.isArray(options) ? options : batchOf(options);
    if (batch.length === 0 || batch.length > maxBatch) throw new Refusal('body', 'Batch size exceeds maximum allowed');
    for (const entry of batch) checkOptions(entry, 'Instance ID is invalid');

    const ids = batch.map(({ id }) => id ?? crypto.randomUUID());
    const results = await Promise.allSettled(ids.map(async (id, index) => {
      if (ids.indexOf(id) < index) throw new Refusal('instance.duplicate_in_batch', '');
      return this.#create(id, batch[index]);
    }));

    const created = results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []));
    const failures = results.flatMap((result, index) => (result.status === 'rejected' ? [{ index, reason: result.reason as unknown }] : []));
    if (!Array.isArray(options)) return { created, errors: failures.map(({ index, reason }) => ({ index, ...batchError(ids[index], reason) })) };

    const unexpected = failures.find(({ reason }) => !(reason instanceof Refusal && /already_exists|duplicate/.test(reason.code)));
    if (unexpected) throw unexpected.reason;
    return created;
  }

  async deleteBatch(ids: string[]): Promise<{ deleted: { id: string }[]; errors: BatchError[] }> {
    const refuse = (code: string, message: string): Error => namedError('WorkflowError', `(${code}) ${message}`);
    if (!Array.isArray(ids)) throw refuse('body', 'Provided argument is invalid');
    if (ids.length > maxBatch) throw refuse('body', `batchDeleteInstances only supports ${maxBatch} instances at a time`);
    if (ids.length === 0) throw refuse('body', 'batchDeleteInstances should have at least 1 instance');
    if (!ids.every(isValidId)) throw refuse('instance.invalid_id', 'Instance ID is invalid');

    const errors = new Map<string, BatchError>();
    await Promise.all([...new Set(ids)].map((id) => send(this.#name, id, { op: 'delete' }).catch((error) => errors.set(id, batchError(id, error)))));
    return { deleted: ids.filter((id) => !errors.has(id)).map((id) => ({ id })), errors: ids.flatMap((id) => errors.get(id) ?? []) };
  }
}

function checkOptions({ id, retention }: CreateOptions, invalidIdMessage: string): void {
  if (id !== undefined && !isValidId(id)) throw new Refusal('instance.invalid_id', invalidIdMessage);
  for (const duration of [retention?.successRetention, retention?.errorRetention]) {
    if (duration === undefined || Number.isFinite(milliseconds(duration))) continue;
    throw new Refusal('body', "Duration must be a number or a string in format '{{number}} {{unit}}' where unit is second(s), minute(s), etc.");
  }
}

function batchOf(options: (CreateOptions & { count?: number; instances?: CreateOptions[] }) | undefined): CreateOptions[] {
  const { count, instances, params, retention, locationHint } = options ?? {};
  if (count === undefined && Array.isArray(instances)) return instances;
  if (count === undefined) throw new Refusal('body', 'Provided argument is invalid');
  if (!Number.isInteger(count) || count <= 0) throw new Refusal('body', 'count must be a positive integer');
  if (count > maxBatch) throw new Refusal('body', `batchCreate only supports ${maxBatch} instances at a time`);
  return Array.from({ length: count }, () => ({ params, retention, locationHint }));
}

function batchError(id: string, error: unknown): BatchError {
  const code = error instanceof Refusal ? batchCodes[error.code] : undefined;
  return code ? { id, code, message: `workflows.api.error.${(error as Refusal).code}` } : { id, code: 10001, message: (error as Error).message };
}

bind('workflow', ({ resource }) => new Workflow(resource));

const implemented = Object.entries(config.workflows!).filter(([, { className }]) => className);
for (const [name, { className }] of implemented) loopback[className!] = new Workflow(name);

adapters.workflows = (next, program) => {
  for (const [name, { className }] of implemented) {
    if (typeof program[className!] !== 'function') throw new TypeError(`the export ${className} must be a class, because the configuration declares it as the Workflow ${name}`);
  }
  return (request, env, ctx) => {
    const trigger = triggerOf(request);
    return trigger?.workflow ? startScheduled(trigger.workflow, trigger.name, trigger.path, request) : next(request, env, ctx);
  };
};

/** The ID has the time and the number of the schedule, so a run that is delivered twice makes one instance. */
async function startScheduled(workflow: string, cron: string, path: string, request: Request): Promise<Response> {
  const scheduledTime = Date.parse(request.headers.get('ce-time') ?? '') || Date.now();
  const id = `schedule-${path.split('/').pop()}-${new Date(scheduledTime).toISOString().replace(/[-:]|\.000|\./g, '')}`;
  try {
    await send(workflow, id, { op: 'create', params: encodeValue({}), schedule: { cron, scheduledTime } });
  } catch (error) {
    if (!(error instanceof Refusal && error.code === 'instance.already_exists')) throw error;
  }
  return new Response(null);
}
