// Runs random programs on the library of Workflows, with and without replays. The arguments are the property, the first seed and
// the number of programs. ../../replay_test.go bundles this file.
import { Instance as Present } from 'present/instance.ts';
import { Instance as Previous } from 'previous/instance.ts';
import type { Run, Step } from 'present/history.ts';
import { runInFrame } from './js/runtime/async-context.ts';
import { countJobs, instance, newMachine, runJobs, type Machine } from './machine.ts';
import { eventTypes, generate, seeded, World, type Features, type Statement, type Steps } from './program.ts';

interface WorkflowObject {
  alarm(): Promise<void>;
  handle(request: object, token: string): { status: string; output?: string };
}

type Library = new (state: object, env: object, workflow: string, config: object) => WorkflowObject;

type Program = Statement[] | ((step: Steps) => Promise<void>);

/** Is asked after each task, and returns the library with which to replay. isSettled says that time is about to pass. */
type Interrupter = (isSettled: boolean, world: World) => Library | undefined | false;

/**
 * Runs an instance to its end. A replay comes as after a shortage of the node, so that five in a row cost no attempt. restartFrom
 * selects a step from which the instance then runs once more.
 */
async function execute(seed: number, program: Program, library: Library, interrupt: Interrupter, restartFrom?: (steps: Step[]) => Step | undefined): Promise<World> {
  const machine = newMachine();
  const world = new World(machine);
  instance.program = { Flow: class { run = (_: unknown, step: Steps): Promise<unknown> => (typeof program === 'function' ? program(step) : world.run(program, step)); } };

  const random = seeded(seed);
  const events = Array.from({ length: random(6) }, (_, i) => ({ time: machine.now + i * 3000 + random(3) * 1000 + 950 + i, type: eventTypes[random(2)], payload: `1"e${i}"` }));
  const construct = (Class: Library): WorkflowObject => new Class({ id: { name: 'one' } }, {}, 'flow', { className: 'Flow' });
  let object = construct(library);
  let isInAlarm = false;
  const nextTime = (): number => Math.min(machine.tasks[0]?.time ?? Infinity, events[0]?.time ?? Infinity, (!isInAlarm && machine.alarm) || Infinity);
  object.handle({ op: 'create', params: '1{}' }, 'create');

  function continues(): boolean {
    if (!/complete|errored/.test(object.handle({ op: 'status' }, '').status)) return true;
    const from = restartFrom?.(recordsOf<Step>(machine, 'step/do/'));
    restartFrom = undefined;
    if (from) object.handle({ op: 'restart', from }, 'restart');
    return from !== undefined;
  }

  for (let tasks = 0; continues(); tasks++) {
    if (tasks > 1e6 || nextTime() === Infinity) throw new Error('the instance is stuck');
    machine.now = Math.max(machine.now, nextTime());
    if (machine.tasks[0]?.time <= machine.now) {
      machine.tasks.shift()!.run();
    } else if (events[0]?.time <= machine.now) {
      object.handle({ op: 'event', ...events[0] }, events.shift()!.payload);
    } else {
      isInAlarm = true;
      runInFrame(undefined, () => void object.alarm().then(() => (isInAlarm = false)), undefined, []);
    }
    await runJobs();
    if (!isInAlarm && object instanceof Present) expectWakesForOwnStep(machine);

    const next = interrupt(nextTime() > machine.now, world);
    if (!next) continue;
    machine.tasks = [];
    machine.runningSteps = 0;
    machine.storage.set('shortage', '1"short"');
    isInAlarm = false;
    object = construct(next);
  }

  world.effects.push(JSON.stringify(object.handle({ op: 'status' }, '')));
  for (; machine.runningSteps > 0 && machine.tasks.length > 0; await runJobs()) machine.tasks.shift()!.run();
  if (machine.runningSteps !== 0) throw new Error('the node has not learned that a step has ended');
  return world;
}

/** Replays at most once before each passing of time. */
function whenSettled(wants: () => boolean): Interrupter {
  let last = 0;
  return (isSettled, world) => {
    if (!isSettled || Date.now() === last) return false;
    last = Date.now();
    return wants() && !world.wouldDelayCall && Present;
  };
}

/** Replays after some of the tasks, but not so often that the instance gets nowhere. */
function atRandom(seed: number, library: () => Library, limit: number): Interrupter {
  const random = seeded(seed + 1);
  const period = 3 + random(40);
  return () => random(period) === 0 && limit-- > 0 && library();
}

function recordsOf<T>(machine: Machine, prefix: string): T[] {
  return [...machine.storage].filter(([key]) => key.startsWith(prefix)).map(([, text]) => JSON.parse(text.slice(1)) as T);
}

/** No callback is running while an instance waits, so nothing awaits an inner step. */
function expectWakesForOwnStep(machine: Machine): void {
  const [{ status, wakes }] = recordsOf<Run>(machine, 'run');
  if (status !== 'waiting' || wakes! <= machine.now) return;
  const isAwaited = recordsOf<Step>(machine, 'step/').some(({ due, outer = -1 }) => due === wakes && outer === -1);
  if (!isAwaited) throw new Error('the instance wakes for a step whose outer step has ended');
}

function expectNone(what: string, found: string[]): void {
  if (found.length > 0) throw new Error(`${what}: ${found.join('; ')}`);
}

function expectSame(what: string, got: string[], want: string[]): void {
  const at = want.findIndex((item, i) => item !== got[i]);
  if (at >= 0) throw new Error(`${what}: got "${got[at]}", want "${want[at]}"`);
}

function expectOneHistory({ repeated, wrong, traces }: World): void {
  expectNone('finished steps have run again', repeated);
  expectNone('steps have got wrong results', wrong);
  for (const trace of traces) expectSame('a replay has taken another path', traces.at(-1)!, trace);
}

const properties: Record<string, (seed: number) => Promise<void>> = {
  async effects(seed) {
    const random = seeded(seed);
    const program = generate(random, { branches: true, repeatedNames: true, outerRetries: true, callsOutsideSteps: seed % 4 === 0 });
    const uninterrupted = await execute(seed, program, Present, () => false);

    for (const wants of [() => true, () => random(6) === 0]) {
      const replayed = await execute(seed, program, Present, whenSettled(wants));
      expectSame('the effects differ', replayed.effects, uninterrupted.effects);
      expectOneHistory(replayed);
    }
    expectOneHistory(uninterrupted);

    // Steps that are ready at the same moment may end in another order after such a replay, unless that is recorded.
    expectOneHistory(await execute(seed, program, Present, atRandom(seed, () => Present, 10)));
  },

  /** run() awaits a sleep that a finished callback has begun. */
  async abandoned(seed) {
    const duration = seeded(seed)(20) * 1000;
    const program: Program = async (step) => {
      const began = Date.now();
      let sleep: Promise<void> | undefined;
      await step.do('outer', {}, async () => ((sleep = step.sleep('inner', duration)), 'outer'));
      await sleep;
      if (Date.now() - began !== duration) throw new Error(`a sleep of ${duration} ms took ${Date.now() - began}`);
    };
    const { effects } = await execute(seed, program, Present, () => false);
    expectSame('the instance has not completed', effects, ['{"status":"complete"}']);
  },

  /** Like a promise library, later runs the reactions of all its callers in one job. */
  async library(seed) {
    const random = seeded(seed);
    const reactions: (() => void)[] = [];
    function drain(): void {
      for (const react of reactions) react();
      reactions.length = 0;
    }
    function later(hops: number, react: () => void): void {
      if (reactions.push(hops > 0 ? () => later(hops - 1, react) : react) === 1) void Promise.resolve().then(drain);
    }

    const names = ['a', 'b', 'c'];
    const ran: string[] = [];
    const results: string[] = [];
    const program: Program = async (step) => {
      const callback = (name: string) => async ({ attempt }: { attempt: number }): Promise<string> => {
        const inner = (): Promise<string> => step.do('inner', {}, async () => (ran.push(name), name));
        const result = await new Promise<string>((resolve) => later(random(3), () => resolve(inner())));
        if (attempt === 1) throw new Error('once more');
        return result;
      };
      results.push(...(await Promise.all(names.map((name) => step.do(name, {}, callback(name))))));
    };
    await execute(seed, program, Present, () => false);
    expectSame('steps have got wrong results', results, names);
    expectSame('the effects differ', [ran.sort().join()], [names.join()]);
  },

  /** The names are the labels, so the effects tell which steps have run. */
  async restart(seed) {
    const random = seeded(seed);
    const program = generate(random, { branches: false, repeatedNames: false, outerRetries: false, callsOutsideSteps: false });
    let from: Step | undefined;
    let earlier: Step[] = [];
    const { effects } = await execute(seed, program, Present, () => false, (steps) => {
      from = steps[random(steps.length)];
      earlier = steps.filter(({ position, name }) => position < from!.position && !from!.name.startsWith(`${name}/`));
      return from;
    });

    const runsOf = ({ name }: Step): number => effects.filter((effect) => effect.includes(`: ${name}, attempt 1 `)).length;
    if (from && runsOf(from) !== 2) throw new Error(`the restart has not repeated ${from.name}`);
    expectNone('the restart has repeated earlier steps', earlier.filter((step) => runsOf(step) !== 1).map(({ name }) => name));
  },

  /**
   * The previous library repeats steps by itself if branches share names, or if an outer step is retried. If inner steps share
   * names with others, it also records results under wrong counts, so such a program moves only once.
   */
  async releases(seed) {
    const random = seeded(seed);
    const features: Features = { branches: seed % 2 === 0, repeatedNames: seed % 2 === 1, outerRetries: false, callsOutsideSteps: false };
    const program = generate(random, features);

    for (const libraries of [[Previous, Present], [Present, Previous]]) {
      let replays = 0;
      const world = await execute(seed, program, libraries[0], atRandom(seed, () => libraries[++replays % 2], features.repeatedNames ? 1 : 1 + random(4)));
      expectNone('finished steps have run again', world.repeated);
    }
  },
};

process.on('unhandledRejection', () => {}); // as in an object, a step may fail without anybody waiting for it

const [property, first, count] = [process.argv[2], Number(process.argv[3]), Number(process.argv[4])];
let failed = 0;
for (let seed = first; seed < first + count; seed++) {
  countJobs(seed % 5 === 0);
  try {
    await properties[property](seed);
  } catch (error) {
    if (++failed <= 5) console.log(`SEED=${seed}: ${(error as Error).message}`);
  }
}
console.log(`${failed} of ${count} programs have failed`);
process.exit(failed > 0 ? 1 : 0);
