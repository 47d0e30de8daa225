// Some libraries seed their ID generators when they are loaded, so every instance would continue the same sequence. The
// bundler makes those that it knows register a function that draws new seeds (builder/source/seeds.go).
import { define } from '../web/define.ts';
import { instance } from './engine.ts';

const renewals: (() => void)[] = [];

/** Runs before the first request of an instance. */
export function renewSeeds(): void {
  instance.seeded = false;
  for (const renew of renewals) renew();
}

define(globalThis, {
  perigeeRenewSeeds(renew: () => void) {
    if (instance.event) return renew(); // The library is loaded during a request.
    instance.seeded = true;
    renewals.push(renew);
  },
});
