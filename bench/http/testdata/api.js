const steps = [
  async (c, next) => { await next(); c.response.headers.set('X-Frame-Options', 'DENY'); },
  async (c, next) => { c.language = c.request.headers.get('accept-language'); await next(); },
  async (c, next) => { c.user = await findUser(c.request.headers.get('cookie')); await next(); },
  async (c) => { c.response = Response.json({ user: c.user, language: c.language, page: new URL(c.request.url).searchParams.get('page') }); },
];
async function findUser(cookie) { return cookie?.split('; ').find((c) => c.startsWith('session=')).slice(8, 14); }
export default { async fetch(request) {
  const c = { request }, step = async (i) => { await steps[i](c, () => step(i + 1)); };
  await step(0);
  return c.response;
} };
