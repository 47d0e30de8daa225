import { runScenario } from './scenario.ts';

const seeds = Array.from({ length: 40 }, (_, i) => i + 1);

export default Object.fromEntries(seeds.map((seed) => [`seed ${seed}`, ({ env }) => runScenario(env.SUBJECTS, seed, false)]));
