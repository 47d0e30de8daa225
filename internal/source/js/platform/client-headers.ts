// The headers in which Cloudflare and Vercel describe the client. Apps trust them, so a client's own values are replaced.
//perigee:provides cf-connecting-ip cf-ipcountry cf-ray x-real-ip x-vercel-ip x-vercel-forwarded-for
import { adapters } from './entry.ts';
import { locate } from './location.ts';

adapters.clientHeaders = (next) => (request, env, ctx) => {
  const address = request.headers.get('x-forwarded-for');
  if (!address) return next(request, env, ctx); // the caller is a trigger or another function
  const { country, continent, city, latitude, longitude, colo } = locate(request.headers);
  const headers = new Headers([...request.headers].filter(([name]) => !name.startsWith('x-vercel-ip-')));
  const values = {
    'x-real-ip': address,
    'x-vercel-forwarded-for': address,
    'x-vercel-ip-country': country,
    'x-vercel-ip-continent': continent,
    'x-vercel-ip-city': city && encodeURIComponent(city),
    'x-vercel-ip-latitude': latitude,
    'x-vercel-ip-longitude': longitude,
    'cf-connecting-ip': address,
    'cf-ipcountry': country ?? 'XX',
    'cf-ray': `${headers.get('perigee-request-id')}-${colo}`,
  };
  for (const [name, value] of Object.entries(values)) if (value) headers.set(name, value);
  return next(new Request(request, { headers }), env, ctx);
};
