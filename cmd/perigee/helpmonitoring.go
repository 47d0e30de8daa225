package main

const tracesHelpText = `To send OpenTelemetry traces over OTLP/HTTP, add this to the node.toml of every node, and run
"perigee node upgrade" there:

    trace_endpoint = "http://127.0.0.1:4318/v1/traces"
    trace_one_of   = 100    # sample one request in 100; a client's traceparent header overrides this

Set OTEL_EXPORTER_OTLP_HEADERS in the node's environment if the collector needs credentials.

A trace follows its request through calls to functions, RPC, Durable Objects and queues, without any
code. Search for the service "perigee" and the attribute perigee.function. Log lines have the trace ID:
see "perigee help log-shipping". To continue the trace at outside hosts, add this to perigee.toml:

    trace_outbound = true

Without a collector, "perigee tail --id ID" shows where a request's time went.
See docs/operate/monitoring.md for more.`

const logShippingHelpText = `Each node writes the output of its functions to its own log, on standard error. Add this to the
node.toml of every node, and run "perigee node upgrade" there:

    log_format = "json"
    access_log = "-"    # optional: also a line for each request, on standard output

A function's line has the msg "guest" and the fields function, revision, id (of the request), line and,
if the request is sampled, trace. Under systemd, any agent can read the journal of the unit perigee. This
configures the OpenTelemetry Collector (otelcol-contrib), whose user must be in the group systemd-journal:

    receivers:
      journald:
        units: [perigee]
        operators:
          - { type: move, from: body.MESSAGE, to: body }
          - { type: json_parser, on_error: send_quiet }
          - { type: trace_parser, trace_id: { parse_from: attributes.trace } }
    exporters:
      otlphttp:
        endpoint: https://logs.example.com
    service:
      pipelines:
        logs: { receivers: [journald], exporters: [otlphttp] }

Without systemd, run "perigee node run 2>>node.log", and let the agent read that file.

Perigee cannot enforce residency for these copies, so choose a permitted destination for each node.`

const alertsHelpText = `A function can receive an event when a problem in "perigee status" starts or ends, such as a failed
schedule, a high error rate or a lost node. This one posts to a chat. Its perigee.toml is:

    name     = "pager"
    source   = "index.js"
    private  = true
    secrets  = ["CHAT_URL"]
    outbound = ["https://chat.example.com"]
    on       = [{ event = "problem" }]

Its index.js is:

    export default {
      async fetch(request, env) {
        const { state, severity, message } = await request.json();
        return fetch(env.CHAT_URL, {
          method: 'POST',
          headers: { 'Content-Type': 'application/json' },
          body: JSON.stringify({ text: severity + ' ' + state + ': ' + message }),
        });
      },
    };

Deploy it with a key that covers the functions to watch, and send it a sample event:

    perigee secret set pager CHAT_URL
    perigee deploy
    perigee trigger test pager /

A cluster cannot report its own loss, so also run "perigee status --check" from outside, or watch /meshz at
each node's admin_http address. Prometheus can scrape /metrics there, with the rules in the release's
prometheus-alerts.yml. See docs/operate/monitoring.md for more.`
