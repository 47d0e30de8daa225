import { tracing } from 'cloudflare:workers';

export default {
  async readAtLeast() {
    const { value } = await new Response('abc').body.getReader({ mode: 'byob' }).readAtLeast(2, new Uint8Array(3));
    return [...value];
  },
  cancelBubble() {
    const event = new Event('a');
    return [event.cancelBubble, event.stopPropagation(), event.cancelBubble, event.AT_TARGET];
  },
  'a span that is not recorded': () => tracing.enterSpan('a', (span, argument) => [span.isTraced, argument], 5),
};
