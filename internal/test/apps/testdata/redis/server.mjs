import { redis } from '../../tools/databases.mjs';

redis();
