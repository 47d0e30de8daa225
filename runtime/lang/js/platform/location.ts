// request.cf, from the location headers that the gateway adds.
import data from 'perigee:data/locations';
import type { HeaderList } from '../web/headers.ts';

interface Locations {
  regions?: { code: string; city: string; country: string; point: { lat: number; lon: number } }[];
  /** The region groups of each country. */
  countries?: Record<string, string[] | undefined>;
}

const { regions = [], countries = {} } = data as Locations;
const continents = ['af', 'an', 'as', 'eu', 'na', 'oc', 'sa'];

// These are formatted during startup, because that costs more than a short request.
const regionsByCode = new Map(regions.map(({ code, city, country, point }) => [code, { city, country, latitude: point.lat.toFixed(5), longitude: point.lon.toFixed(5) }]));
const countriesByCode = new Map(Object.keys(countries).map((code) => [code, {
  continent: countries[code]?.find((group) => continents.includes(group))?.toUpperCase(),
  isEU: countries[code]?.includes('eu27'),
}]));

/** Returns a new object. */
export function locate(headers: Pick<HeaderList, 'find'>): Perigee.Location {
  const country = headers.find('perigee-client-country');
  const details = countriesByCode.get(country ?? '');
  const nearest = country ? regionsByCode.get(headers.find('perigee-client-region') ?? '') : undefined;
  // The city of a region in another country would contradict the country.
  const region = nearest?.country === country ? nearest : undefined;
  return {
    colo: headers.find('perigee-entry-region')?.toUpperCase(),
    country,
    continent: details?.continent,
    isEUCountry: details?.isEU ? '1' : undefined,
    city: region?.city,
    latitude: region?.latitude,
    longitude: region?.longitude,
  };
}
