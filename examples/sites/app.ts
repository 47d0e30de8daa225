// Hosts one page for each customer, at the customer's own domain. A real product would put a login before the form.
// `perigee types` writes the declarations of Perigee.Env.
import { customerPage, formPage, messagePage, settingsPage, type Site } from './pages.ts';

export default {
  async fetch(request, env) {
    const url = new URL(request.url);
    const site = await env.DB.prepare('SELECT * FROM sites WHERE host = ?').bind(url.hostname).first<Site>();
    if (site) return customerPage(site);

    try {
      if (url.pathname !== '/') return await manageSite(request, env, url.pathname.slice(1));
      return request.method === 'POST' ? await createSite(await request.formData(), env) : formPage();
    } catch (error) {
      // These messages are written for the customer. All other errors are the operator's business.
      const { code, message } = error as Perigee.DomainError;
      if (code === 'invalid' || code === 'taken') return messagePage(400, message);
      if (code !== 'forbidden' && code !== 'limit') throw error;
      console.warn(message);
      return messagePage(403, 'This domain is not available here.');
    }
  },
} satisfies Perigee.Handler;

async function createSite(form: FormData, env: Perigee.Env): Promise<Response> {
  const entered = String(form.get('domain') ?? '');
  const isNew = (await env.DOMAINS.get(entered)) === null;
  // Store the host that add() returns: it is spelled as in later requests.
  const { host } = await env.DOMAINS.add(entered);

  // A site whose domain has expired must not keep the real owner out. The age protects one that has just been created.
  if (isNew) await env.DB.prepare('DELETE FROM sites WHERE host = ? AND created < unixepoch() - 3600').bind(host).run();

  const id = crypto.randomUUID();
  const insert = env.DB.prepare('INSERT INTO sites (id, host, title) VALUES (?, ?, ?) ON CONFLICT DO NOTHING RETURNING id');
  const created = await insert.bind(id, host, String(form.get('title') || host)).first();
  return created ? redirect(`/${id}`) : messagePage(409, `Another site already uses ${host}.`);
}

async function manageSite(request: Request, env: Perigee.Env, id: string): Promise<Response> {
  const site = await env.DB.prepare('SELECT * FROM sites WHERE id = ?').bind(id).first<Site>();
  if (!site) return messagePage(404, 'There is no such site.');
  if (request.method !== 'POST') return settingsPage(site, await env.DOMAINS.get(site.host));

  if ((await request.formData()).get('action') === 'remove') {
    // In this order, a failure leaves a site that can be removed again, and not a domain without a site.
    await env.DOMAINS.remove(site.host);
    await env.DB.prepare('DELETE FROM sites WHERE id = ?').bind(id).run();
    return messagePage(200, `The site was removed. Now delete the DNS record of ${site.host}.`);
  }

  await env.DOMAINS.add(site.host); // it expires if its DNS record never arrives
  await env.DOMAINS.check(site.host);
  return redirect(`/${id}`);
}

const redirect = (location: string): Response => new Response(null, { status: 303, headers: { location } });
