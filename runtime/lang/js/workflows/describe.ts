// Summarizes an instance for its index and for commands. Only nodes of release 0.10 ask for more: later ones read the storage.
import { decode } from '../platform/clone.ts';
import { maxShortResult, readEncoded, records, type Run, type Step } from './history.ts';
import { isFinal, type Status, type Summary } from './protocol.ts';

const maxSteps = 1000;
/** A page ends after this many characters, so that the reply stays one message. */
const maxPageLength = 2 << 20;
const maxValueLength = 16 << 10;

const dateOf = (time: number | undefined): string | undefined => (time ? new Date(time).toISOString() : undefined);

export function summarize(id: string, run: Run): Summary {
  return {
    id,
    status: run.status as Status,
    created: dateOf(run.created)!,
    ended: dateOf(run.ended),
    wakes: run.status === 'waiting' ? dateOf(run.wakes) : undefined,
    paused_by: run.pausedBy,
    step_count: run.begun,
    error: run.error && { name: run.error.name, message: run.error.message.slice(0, maxShortResult) },
  };
}

/** Adds the params, the output and a page of the steps to the summary. A negative offset counts from the end. */
export function describe(id: string, run: Run, { offset = 0, limit = maxSteps }: { offset?: number; limit?: number }): object {
  const first = offset < 0 ? Math.max(0, run.begun + offset) : offset;
  const end = first + Math.min(limit || maxSteps, maxSteps);
  const selected: Step[] = [];
  for (const [, step] of records<Step>('step/')) if (step.position >= first && step.position < end) selected.push(step);

  const steps: object[] = [];
  let length = 0;
  for (const step of selected.sort((a, b) => a.position - b.position)) {
    length += JSON.stringify(step).length;
    if (length > maxPageLength) break;
    steps.push(describeStep(run, step));
  }
  return { ...summarize(id, run), error: run.error, params: preview(readEncoded('params')), output: preview(readEncoded('output')), offset: first, steps };
}

function describeStep(run: Run, step: Step): object {
  const status = statusOf(run, step);
  const output = step.isLong ? `${step.result!.slice(1).toWellFormed()}…` : preview(step.result);
  return {
    name: step.name,
    count: step.count,
    type: step.type,
    status,
    started: dateOf(step.started),
    ended: dateOf(step.ended),
    wakes: status === 'waiting' ? dateOf(step.due! + run.pausedFor) : undefined,
    event_type: step.eventType,
    output: step.sensitive && output ? '[REDACTED]' : output,
    error: step.error,
    attempt_count: step.attempts?.at(-1)?.number,
    interruptions: step.interruptions,
    attempts: step.attempts?.map((attempt) => ({ ...attempt, started: dateOf(attempt.started), ended: dateOf(attempt.ended) })),
  };
}

function statusOf(run: Run, step: Step): string {
  if (step.ended) return step.error ? 'errored' : 'complete';
  if (isFinal(run.status)) return 'stopped';
  return step.pass ? 'running' : 'waiting';
}

/** Returns an encoded value as JSON, which is cut if it is long. */
function preview(encoded: string | undefined): string | undefined {
  if (encoded === undefined) return undefined;
  let text: string | undefined;
  try {
    text = JSON.stringify(decode(encoded), (_, value: unknown) => (value instanceof Map || value instanceof Set ? [...value] : value));
  } catch {
    text = encoded.slice(1); // it has a cycle or a BigInt
  }
  return text !== undefined && text.length > maxValueLength ? `${text.slice(0, maxValueLength).toWellFormed()}…` : text;
}
