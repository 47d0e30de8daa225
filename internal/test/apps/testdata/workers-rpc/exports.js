export { Thing } from './values.probes.js';
