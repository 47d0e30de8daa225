// The global Cloudflare, in which builds for Workers look up the project's compatibility flags. Other programs do not get it,
// because packages take it as a sign that they run on Workers.
//perigee:provides compatibilityFlags
import flags from 'perigee:data/flags';

const isWranglerProject = Object.keys(flags as object).length > 0;
if (isWranglerProject) Object.assign(globalThis, { Cloudflare: { compatibilityFlags: Object.freeze(flags) } });
