// request.cf, from the location headers that the gateway adds.
import data from 'perigee:data/locations';

interface Locations {
  regions?: { code: string; city: string; country: string; point: { lat: number; lon: number } }[];
  /** The region groups of each country. */
  countries?: Record<string, string[] | undefined>;
}

const { regions = [], countries } = data as Locations;
const regionsByCode = new Map(regions.map((region) => [region.code, region]));
const continents = ['af', 'an', 'as', 'eu', 'na', 'oc', 'sa'];

/** Returns a new object. Its argument holds the values of a HeaderList. */
export function locate(headers: Pick<Map<string, string>, 'get'>): Perigee.Location {
  const country = headers.get('perigee-client-country');
  const groups = countries?.[country ?? ''];
  const nearest = regionsByCode.get(headers.get('perigee-client-region') ?? '');
  // The city of a region in another country would contradict the country.
  const region = country && nearest?.country === country ? nearest : undefined;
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
