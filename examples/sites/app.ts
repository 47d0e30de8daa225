// Hosts one page for each customer, at the customer's own domain. A real product would put a login before the form.
// A site gets its host only with a TXT record, so a stranger can neither reserve a host nor take one whose DNS leads here.
// `perigee types` writes the declarations of Perigee.Env.
import { customerPage, formPage, messagePage, proofRecord, settingsPage, type Site } from './pages.ts';

export default {
  async fetch(request, env) {
    const url = new URL(request.url);
    const site = await env.DB.prepare('SELECT * FROM sites WHERE host = ? AND verified').bind(url.hostname).first<Site>();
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
  const entered = String(form.get('domain') ?? '').trim();
  await env.DOMAINS.get(entered); // refuses what is not a host name, and claims nothing
  const host = new URL(`https://${entered}`).hostname.replace(/\.$/, ''); // as later requests spell it

  const id = crypto.randomUUID();
  const title = String(form.get('title') || host);
  await env.DB.batch([
    env.DB.prepare("DELETE FROM sites WHERE NOT verified AND created < unixepoch('now', '-7 days')"),
    env.DB.prepare('INSERT INTO sites (id, host, title, token) VALUES (?, ?, ?, ?)').bind(id, host, title, crypto.randomUUID()),
  ]);
  return redirect(`/${id}`);
}

async function manageSite(request: Request, env: Perigee.Env, id: string): Promise<Response> {
  const site = await env.DB.prepare('SELECT * FROM sites WHERE id = ?').bind(id).first<Site>();
  if (!site) return messagePage(404, 'There is no such site.');
  if (request.method !== 'POST') return settingsPage(site, site.verified ? await env.DOMAINS.get(site.host) : null);

  if ((await request.formData()).get('action') === 'remove') {
    // In this order, a failure leaves a site that can be removed again, and not a domain without a site.
    if (site.verified) await env.DOMAINS.remove(site.host);
    await env.DB.prepare('DELETE FROM sites WHERE id = ?').bind(id).run();
    return messagePage(200, `The site was removed. Now delete the DNS records of ${site.host}.`);
  }

  if (await hasProof(site, env)) {
    await env.DOMAINS.add(site.host); // again, if it has expired
    await env.DB.prepare('UPDATE sites SET verified = (id = ?) WHERE host = ?').bind(id, site.host).run();
    await env.DOMAINS.check(site.host);
  }
  return redirect(`/${id}`);
}

/** Reports whether the host has the site's TXT record. */
async function hasProof(site: Site, env: Perigee.Env): Promise<boolean> {
  const { name, type, value } = proofRecord(site);
  const response = await fetch(`${env.DNS_URL}?${new URLSearchParams({ name, type })}`, { headers: { accept: 'application/dns-json' } });
  if (!response.ok) throw new Error(`look up ${name}: status ${response.status}`);

  const { Answer: records = [] } = (await response.json()) as { Answer?: { data: string }[] };
  return records.some(({ data }) => data.replaceAll('"', '') === value);
}

const redirect = (location: string): Response => new Response(null, { status: 303, headers: { location } });
