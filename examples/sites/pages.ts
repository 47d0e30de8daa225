export interface Site {
  id: string;
  host: string;
  title: string;
  token: string;
  verified: number;
}

type DNSRecord = Record<'name' | 'type' | 'value', string>;

export const proofRecord = (site: Site): DNSRecord => ({ name: `_sites.${site.host}`, type: 'TXT', value: site.token });

const stateNames = { waiting: 'Waiting for DNS', ordering: 'Ordering a certificate', active: 'Active', failing: 'Failing' };

// Strangers write the titles, and also the DNS records that a check finds.
const escape = (text: string): string => text.replace(/[&<>"']/g, (c) => `&#${c.charCodeAt(0)};`);

function page(title: string, body: string, status = 200): Response {
  const html = `<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width">
<title>${escape(title)}</title>
<style>body { font: 1rem/1.6 system-ui; max-width: 40rem; margin: 2rem auto; padding: 0 1rem }</style>
<h1>${escape(title)}</h1>
${body}
`;
  return new Response(html, { status, headers: { 'content-type': 'text/html; charset=utf-8', 'referrer-policy': 'no-referrer' } });
}

export const customerPage = (site: Site): Response => page(site.title, `<p>Welcome to ${escape(site.host)}.</p>`);

export const messagePage = (status: number, message: string): Response => page('Sites', `<p>${escape(message)}</p>\n<a href="/">Back</a>`, status);

export function formPage(): Response {
  return page('Create a site', `<form method="post">
  <p><label>Title <input name="title" required></label></p>
  <p><label>Your domain <input name="domain" placeholder="www.example.com" required></label></p>
  <button>Create</button>
</form>`);
}

export function settingsPage(site: Site, domain: Perigee.Domain | null): Response {
  return page(site.title, `<p>Keep the address of this page secret: it manages ${escape(site.host)}.</p>
${domain ? describe(domain) : '<h2>Waiting for proof</h2>'}
<p>This record proves that the domain is yours:</p>${records([proofRecord(site)])}
<form method="post">
  <button name="action" value="check">Check now</button>
  <button name="action" value="remove">Remove the site</button>
</form>`);
}

function describe({ host, state, reason = '', expected, found }: Perigee.Domain): string {
  const heading = `<h2>${stateNames[state]}</h2>\n`;
  if (state === 'active') return `${heading}<a href="https://${escape(host)}/">Open the site</a>`;
  return `${heading}<p>${escape(reason)}</p>
<p>Create at your DNS provider:</p>${records(expected)}
<p>Found instead:</p>${records(found)}`;
}

function records(list: DNSRecord[] = []): string {
  return `<pre>${escape(list.map(({ name, type, value }) => `${name} ${type} ${value}`).join('\n') || 'nothing')}</pre>`;
}
