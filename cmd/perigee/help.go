package main

import "github.com/spf13/cobra"

const rootHelpText = `Perigee runs serverless functions on your own machines, in the regions that you choose.

    perigee new shop --lang ts    # create a function
    perigee dev shop              # run it locally
    perigee deploy shop           # deploy it to your cluster

Run "perigee help manifest" to add a database, a host name or a placement rule, "perigee help dev" to run
tests, and "perigee help cluster init" to set up a server.`

const argumentsHelpText = `In a directory with a perigee.toml or a Wrangler file, you can leave out FUNCTION if it is the only
argument, as in "perigee logs". Commands that can destroy data always need the name. Commands with an
optional [FUNCTION] cover all functions without it.

A DURATION is written like 500ms, 90s, 1h30m or 7d. A TIME is such an age, or a time like
2026-01-31T09:00:00Z. --since and --until also take a local date or time.

Under state, sql, blob and objects, ls lists the stores and drop deletes a whole one.

You can write list for ls, delete or remove for rm, and kv for state. Put and set are interchangeable.`

const contextsHelpText = `A command selects its cluster from the first of these that is present:

  1. The --config or --context flag.
  2. The CI credential in PERIGEE_CREDENTIAL, or the context named by PERIGEE_CONTEXT.
  3. A node.toml in the working directory.
  4. The context selected by "perigee login", "perigee cluster init" or "perigee context use".
  5. ` + systemConfigFile + `.

If it is present but empty or unusable, the command fails and does not try the next one.
With --cluster ID, it also fails if that leads to another cluster. Printed undo commands have this flag.

A context is a saved login: a cluster's addresses and your key. Contexts are stored in PERIGEE_HOME,
which defaults to "perigee" in your user configuration directory. Changes to a cluster are signed
with the key given by --key, the key of the credential or context, or the operator.key next to node.toml.

A login learns the addresses of new nodes whenever you use it. If all nodes that it knows are gone, run
one command with PERIGEE_ADDRS=HOST:PORT, which replaces its addresses.`

const outputHelpText = `In --json output, sizes and durations are text, such as "64MiB". A key with the suffix _bytes, _count
or _ms follows each and has the same value as a number.

Exit status: 0 on success, 1 on failure, 2 for invalid usage.`

// helpTopics returns the pages of `perigee help` that do not describe a command.
func helpTopics() []*cobra.Command {
	return []*cobra.Command{
		{Use: "manifest", Short: "The keys of perigee.toml, with examples", Long: manifestHelpText()},
		{Use: "settings", Short: "The settings of node.toml", Long: settingsHelpText()},
		{Use: "traces", Short: "Export traces to OpenTelemetry", Long: tracesHelpText},
		{Use: "log-shipping", Short: "Send logs to another service", Long: logShippingHelpText},
		{Use: "alerts", Short: "Get a message when a job, a function or a node fails", Long: alertsHelpText},
		{Use: "arguments", Short: "Function names, durations, times and aliases", Long: argumentsHelpText},
		{Use: "contexts", Short: "How a command selects its cluster and key", Long: contextsHelpText},
		{Use: "confirmations", Short: "Commands that can destroy data", Long: confirmationsHelpText()},
		{Use: "output", Short: "JSON output and exit status", Long: outputHelpText},
	}
}
