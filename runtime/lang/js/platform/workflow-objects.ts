// Runs the Workflows that the program implements. Each has a class of Durable Objects, which no export stands for.
import type { Env } from '../runtime/env.ts';
import { Instance, type ObjectState } from '../workflows/instance.ts';
import { Listing } from '../workflows/listing.ts';
import { classPrefix, indexName } from '../workflows/protocol.ts';
import { config } from './config.ts';
import { objectHooks } from './object.ts';

objectHooks.construct = (className, ctx, env: Env) => {
  if (!className.startsWith(classPrefix)) return undefined;
  const workflow = className.slice(classPrefix.length);
  const state = ctx as ObjectState;
  return state.id.name === indexName ? new Listing(state, env) : new Instance(state, env, workflow, config.workflows![workflow]);
};
