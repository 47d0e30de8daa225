// Calls a Worker's scheduled() and queue() handlers for the requests that triggers send.
import { logException, logUncaught } from '../runtime/console.ts';
import { currentContext } from '../runtime/dispatch.ts';
import { env } from '../runtime/env.ts';
import { config, triggerOf, type Trigger } from './config.ts';
import { adapters, eventHandler, type EventHandler } from './entry.ts';
import { decodeBody, readDeliveries, sendMessages, type Delivery } from './messages.ts';

adapters.triggers = (next, program) => {
  const handlers = { cron: eventHandler(program, 'scheduled'), queue: eventHandler(program, 'queue') };
  for (const { kind, name, required } of config.triggers ?? []) {
    if (required && !handlers[kind]) throw new TypeError(`the ${kind} trigger "${name}" needs a ${kind === 'cron' ? 'scheduled' : kind}() handler in the default export`);
  }
  if (!handlers.cron && !handlers.queue) return next;
  return (request, env, ctx) => {
    const trigger = triggerOf(request);
    const handler = trigger && handlers[trigger.kind];
    if (!handler) return next(request, env, ctx);
    return (trigger.kind === 'cron' ? runSchedule : consume)(handler, trigger, request);
  };
};

/** Runs a handler and the work that it passes to waitUntil. The event fails if any of them fails. */
export async function runToCompletion(handler: EventHandler, event: object): Promise<void> {
  const pending: Promise<unknown>[] = [];
  const failures: unknown[] = [];
  const waitUntil = (work: unknown) => void pending.push(Promise.resolve(work).catch((e) => failures.push(e)));
  waitUntil((async () => handler(event, env, { ...currentContext(), waitUntil }))());
  for (const work of pending) await work; // also visits work that is added meanwhile
  if (failures.length) throw failures[0];
}

async function runSchedule(handler: EventHandler, trigger: Trigger, request: Request): Promise<Response> {
  // A run that fails is never retried, so noRetry has nothing to do.
  const controller: Perigee.ScheduledController = { cron: trigger.name, scheduledTime: Date.parse(request.headers.get('ce-time') ?? ''), noRetry() {} };
  await runToCompletion(handler, controller);
  return new Response(null);
}

/** 'ack', or the options of a retry. */
type Outcome = 'ack' | Perigee.Delay;

async function consume(handler: EventHandler, trigger: Trigger, request: Request): Promise<Response> {
  const deliveries = await readDeliveries(request);
  // The first decision about a message stands.
  const outcomes = new Map<Delivery, Outcome>();
  const decide = (outcome: Outcome, some = deliveries) => some.forEach((d) => outcomes.set(d, outcomes.get(d) ?? outcome));
  let batchOutcome: Outcome | undefined;
  const batch: Perigee.MessageBatch = {
    queue: trigger.name,
    messages: deliveries.map((d) => ({
      id: d.id,
      timestamp: new Date(d.time),
      body: decodeBody(d),
      attempts: d.try,
      ack: () => decide('ack', [d]),
      retry: (options = {}) => decide(options, [d]),
    })),
    ackAll: () => void (batchOutcome ??= 'ack'),
    retryAll: (options = {}) => void (batchOutcome ??= options),
  };
  try {
    await runToCompletion(handler, batch);
  } catch (e) {
    // The node leaves it to the queue to warn of a message that keeps failing, but this one is about to leave its queue.
    const isFinal = deliveries.some((d) => (outcomes.get(d) ?? batchOutcome) !== 'ack' && movesOnFailure(trigger, d));
    if (isFinal) logUncaught(e, 'the last attempt of a queue trigger');
    else if (trigger.batch) logUncaught(e, 'a queue trigger');
    else logException(e); // The node counts it by the status 500.
    batch.retryAll();
  }
  decide(batchOutcome ?? 'ack');
  return settle(trigger, outcomes);
}

/** Reports whether a message goes to the dead-letter queue if this attempt fails. */
function movesOnFailure(trigger: Trigger, delivery: Delivery): boolean {
  return Boolean(trigger.deadLetter) && delivery.try > trigger.retries;
}

/** Tells the queue which messages to retry, and moves those without retries left to the dead-letter queue. */
async function settle(trigger: Trigger, outcomes: Map<Delivery, Outcome>): Promise<Response> {
  const delays = new Map<string, number | undefined>();
  for (const [delivery, outcome] of outcomes) {
    if (outcome === 'ack') continue;
    delays.set(delivery.id, outcome.delaySeconds ?? trigger.retryDelay);
    if (movesOnFailure(trigger, delivery)) {
      // If this fails, the message becomes a dead letter of its own queue.
      const { try: _attempts, source: _source, ...message } = delivery;
      await sendMessages(trigger.deadLetter!, [message]).then(() => delays.delete(delivery.id), logException);
    }
  }
  if (!delays.size) return new Response(null);
  if (trigger.batch) return Response.json({ retry: [...delays.keys()], delay: Object.fromEntries(delays) });
  const [delay] = delays.values();
  return new Response(null, { status: 500, headers: delay ? { 'retry-after': String(Math.ceil(delay)) } : {} });
}
