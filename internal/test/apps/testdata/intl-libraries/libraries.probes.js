import { formatInTimeZone, fromZonedTime } from 'date-fns-tz';
import dayjs from 'dayjs';
import advancedFormat from 'dayjs/plugin/advancedFormat';
import timezone from 'dayjs/plugin/timezone';
import utc from 'dayjs/plugin/utc';
import { createInstance } from 'i18next';
import { IntlMessageFormat } from 'intl-messageformat';
import { DateTime, Duration, Info, Interval } from 'luxon';
import { Temporal } from 'temporal-polyfill';

dayjs.extend(utc);
dayjs.extend(timezone);
dayjs.extend(advancedFormat);

const at = new Date('2025-03-30T00:30:00Z'); // half an hour before European clocks go forward
const zones = ['America/New_York', 'Europe/Berlin', 'Asia/Kathmandu', 'Australia/Sydney'];
const locales = ['en-US', 'de', 'fr', 'ja', 'pt-BR'];
const berlin = DateTime.fromJSDate(at, { zone: 'Europe/Berlin' }); // at module level, so Intl objects are in the snapshot

export default {
  'dayjs zones': () => [dayjs.tz.guess(), ...zones.flatMap((zone) => [dayjs(at).tz(zone).format('YYYY-MM-DD HH:mm Z z zzz'), dayjs.tz('2025-11-03 00:00', zone).toISOString()])],
  'luxon zones': () => [berlin.setZone('Mars/Base').invalidReason, ...zones.map((zone) => berlin.plus({ hours: 1 }).setZone(zone).toFormat('yyyy-MM-dd HH:mm ZZ ZZZZ ZZZZZ'))],
  'luxon formats': () => locales.map((locale) => {
    const time = berlin.setLocale(locale);
    return [
      ...[DateTime.DATE_SHORT, DateTime.DATETIME_MED, DateTime.DATETIME_HUGE].map((preset) => time.toLocaleString(preset)),
      time.toFormat('cccc d MMMM'), time.minus({ days: 3 }).toRelative({ base: time }), time.startOf('week', { useLocaleWeeks: true }).toISODate(),
      Duration.fromObject({ hours: 2, minutes: 1 }, { locale }).toHuman(), Interval.after(time, { days: 4 }).toLocaleString(DateTime.DATE_MED), Info.months('long', { locale }),
    ];
  }),
  'luxon parsing': () => [DateTime.fromFormat('25 mai 1982', 'd MMMM yyyy', { locale: 'fr' }).toISO(), DateTime.fromFormat('5/25/1982, 9:05 PM', 'f').toISO()],
  'date-fns-tz': () => zones.flatMap((zone) => [formatInTimeZone(at, zone, 'yyyy-MM-dd HH:mm XXX zzz'), fromZonedTime('2025-01-01 00:00', zone)]),
  'temporal-polyfill': () => zones.map((zone) => Temporal.Instant.from(at.toISOString()).toZonedDateTimeISO(zone).add({ days: 1 }).toString()),
  'intl-messageformat': () => locales.map((locale) =>
    new IntlMessageFormat('{n, plural, one {# item} other {# items}}, {total, number, ::currency/EUR}, {at, date, long}', locale).format({ n: 1200, total: 9.5, at })),
  'i18next': async () => {
    const translation = { files_one: '{{count}} plik', files_few: '{{count}} pliki', files_many: '{{count, number}} plików' };
    const t = await createInstance().init({ lng: 'pl-PL', resources: { pl: { translation } } });
    return [1, 22, 15000].map((count) => t('files', { count }));
  },
};
