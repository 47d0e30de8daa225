import { unsupported } from './internal/errors.ts';

export = { ...unsupported('perf_hooks', ['PerformanceObserver', 'createHistogram', 'monitorEventLoopDelay']), performance, constants: {} };
