import { postgres } from '../../tools/databases.mjs';

await postgres('public');
