// The template leaves the approval of an instance to Cloudflare's API, so this file adds a route for it.
import template from './index.ts';

export { MyWorkflow } from './index.ts';

export default {
  /** @type {ExportedHandlerFetchHandler} */
  async fetch(request, env) {
    const { pathname, searchParams } = new URL(request.url);
    if (pathname === '/approve') {
      const instance = await env.MY_WORKFLOW.create({ id: searchParams.get('id'), params: { url: `${env.MOCK}/rows?n=1` } });
      await new Promise((resolve) => setTimeout(resolve, 500));
      await instance.sendEvent({ type: 'approval', payload: {} });
      return new Response('approved');
    }

    // Miniflare adds members of its own to the status.
    const response = await template.fetch(request, env);
    return pathname === '/status' ? new Response((await response.json()).status.status) : response;
  },
};
