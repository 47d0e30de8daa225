// request.cf, from the location headers that the gateway adds.
//perigee:provides cf
import data from 'perigee:data/locations';
import { adapters } from './entry.ts';

interface Locations {
  regions?: { code: string; city: string; country: string; point: { lat: number; lon: number } }[];
  /** The region groups of each country. */
  countries?: Record<string, string[] | undefined>;
}

const { regions, countries } = data as Locations;
const continents = ['af', 'an', 'as', 'eu', 'na', 'oc', 'sa'];

export function locate(headers: Headers): Perigee.Location {
  const country = headers.get('perigee-client-country') ?? undefined;
  const groups = countries?.[country ?? ''];
  const nearest = headers.get('perigee-client-region');
  // The city of a region in another country would contradict the country.
  const region = country ? regions?.find((r) => r.code === nearest && r.country === country) : undefined;
  return {
    colo: headers.get('perigee-entry-region')?.toUpperCase(),
    country,
    continent: groups?.find((group) => continents.includes(group))?.toUpperCase(),
    isEUCountry: groups?.includes('eu27') ? '1' : undefined,
    city: region?.city,
    latitude: region?.point.lat.toFixed(5),
    longitude: region?.point.lon.toFixed(5),
  };
}

adapters.location = (next) => (request, env, ctx) => {
  let cf: Perigee.Location | undefined;
  Object.defineProperty(request, 'cf', { get: () => (cf ??= locate(request.headers)), set(value) { cf = value; }, configurable: true });
  return next(request, env, ctx);
};
