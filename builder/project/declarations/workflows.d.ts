declare namespace Perigee {
  /** Milliseconds, or a text such as '3 days'. */
  type WorkflowDuration = number | `${number} ${'second' | 'minute' | 'hour' | 'day' | 'week' | 'month' | 'year'}${'s' | ''}`;

  /** The type of event.payload in the method run of a class. */
  type WorkflowParams<Class> = Class extends { run(event: infer Event, ...rest: any[]): unknown } ? (Event extends { payload: infer Params } ? Params : unknown) : unknown;

  interface Workflow<Params = unknown> {
    /** Throws if the ID is in use. */
    create(options?: WorkflowOptions<Params>): Promise<WorkflowInstance>;
    /** Skips the IDs that are in use. */
    createBatch(batch: WorkflowOptions<Params>[]): Promise<WorkflowInstance[]>;
    createBatch(batch: { instances: WorkflowOptions<Params>[] } | ({ count: number } & Omit<WorkflowOptions<Params>, 'id'>)): Promise<{
      created: WorkflowInstance[];
      errors: { index: number; id?: string; code: number; message: string }[];
    }>;
    /** Throws if there is no such instance. */
    get(id: string): Promise<WorkflowInstance>;
    deleteBatch(ids: string[]): Promise<{ deleted: { id: string }[]; errors: { id: string; code: number; message: string }[] }>;
  }

  interface WorkflowOptions<Params> {
    id?: string;
    params?: Params;
    /** How long the instance is kept after it has finished. */
    retention?: { successRetention?: WorkflowDuration; errorRetention?: WorkflowDuration };
    locationHint?: string;
  }

  interface WorkflowInstance {
    readonly id: string;
    status(): Promise<WorkflowStatus>;
    sendEvent(event: { type: string; payload?: unknown }): Promise<void>;
    pause(): Promise<void>;
    resume(): Promise<void>;
    terminate(): Promise<void>;
    /** Runs the instance again, from its start or from a step. */
    restart(options?: { from?: { name: string; count?: number; type?: 'do' | 'sleep' | 'waitForEvent' } }): Promise<void>;
    delete(): Promise<void>;
  }

  interface WorkflowStatus {
    status: 'queued' | 'running' | 'waiting' | 'waitingForPause' | 'paused' | 'complete' | 'errored' | 'terminated';
    output?: unknown;
    error?: { name: string; message: string } | null;
  }
}
