export default {
  async fetch(request: Request): Promise<Response> {
    if (!request.url.endsWith('/single')) return new Response('ok');
    await new Promise((resolve) => setTimeout(resolve, 1));
    console.log('in the single instance');
    return fetch('http://stock.internal/from-single');
  },
};
