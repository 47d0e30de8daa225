import { unsupported } from './internal/errors.ts';

// The engine does not measure this. hapi asks for it at its start, so it is zero, as on workerd.
Object.assign(performance, { eventLoopUtilization: () => ({ idle: 0, active: 0, utilization: 0 }) });

export = { ...unsupported('perf_hooks', ['PerformanceObserver', 'createHistogram', 'monitorEventLoopDelay']), performance, constants: {} };
