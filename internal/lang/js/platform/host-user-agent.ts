// Part of the functions that have the defaults of release 0.3.
import { fetchDefaults } from '../web/fetch.ts';

fetchDefaults.hostSetsUserAgent = true;
