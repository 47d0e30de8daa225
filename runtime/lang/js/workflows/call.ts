// Calls the objects of a Workflow.
import { config } from '../platform/config.ts';
import { DurableObjectNamespace } from '../platform/namespaces.ts';
import { classPrefix } from './protocol.ts';

/** The milliseconds before each repetition. A call itself waits for a failover. */
const pauses = [0, 200, 1000, 2000];

type Methods = Record<string, (...args: unknown[]) => Promise<unknown>>;

/** Repeats a call that a deploy or a failover has interrupted, which all methods allow. */
export async function callObject<Reply>(workflow: string, name: string, method: string, args: unknown[], locationHint?: string): Promise<Reply> {
  const objects = new DurableObjectNamespace(classPrefix + workflow, config.workflows![workflow].jurisdiction);
  for (let attempt = 0; ; attempt++) {
    try {
      return (await (objects.getByName(name, { locationHint }) as unknown as Methods)[method](...args)) as Reply;
    } catch (error) {
      if (!(error as { retryable?: boolean }).retryable || attempt === pauses.length) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, pauses[attempt]));
  }
}
