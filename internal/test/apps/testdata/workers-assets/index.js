export default {
  fetch(request, env) {
    const { pathname, searchParams } = new URL(request.url);
    if (pathname === '/api/file') return env.STATIC.fetch(new URL(searchParams.get('path'), request.url));
    return pathname.startsWith('/api/') ? new Response('api') : env.STATIC.fetch(request);
  },
};
