// import() with a computed name (builder/source/computedimport.go).
import loaders from 'perigee-imports:';
import { define } from '../web/define.ts';

define(globalThis, {
  async perigeeImport(name: string): Promise<unknown> {
    const load = loaders.get(`${name}`);
    if (!load) throw new Error(`No such module "${name}": import it by a literal name`);
    return await load();
  },
});
