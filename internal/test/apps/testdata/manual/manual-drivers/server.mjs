import { postgres } from '../../tools/databases.mjs';

await postgres('private');
