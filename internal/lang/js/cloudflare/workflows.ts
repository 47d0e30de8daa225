// cloudflare:workflows. A program that defines a Workflow can be deployed, although Perigee does not run it.

export class NonRetryableError extends Error {
  constructor(message: string, name = 'NonRetryableError') {
    super(message);
    this.name = name;
  }
}
