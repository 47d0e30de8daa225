package main

import "github.com/spf13/cobra"

const rootHelpText = `Perigee runs serverless functions on your own machines, in the regions that you choose.

    perigee new shop --lang ts    # create a function
    perigee dev shop              # run it locally
    perigee deploy shop           # deploy it to your cluster

Run "perigee help contexts" to see how a command selects its cluster.`

const contextsHelpText = `A command selects its cluster from the first of these that is present:

  1. The --config or --context flag.
  2. The CI credential in PERIGEE_CREDENTIAL, or the context named by PERIGEE_CONTEXT.
  3. A node.toml in the working directory.
  4. The context selected by "perigee login", "perigee cluster init" or "perigee context use".
  5. ` + systemConfigFile + `.

If it is present but empty or unusable, the command fails and does not try the next one.

A context is a saved login: a cluster's addresses and your key. Contexts are stored in PERIGEE_HOME,
which defaults to "perigee" in your user configuration directory. Changes to a cluster are signed
with the key given by --key, the key of the credential or context, or the operator.key next to node.toml.`

const outputHelpText = `In --json output, sizes and durations are text, such as "64MiB". A key with the suffix _bytes, _count
or _ms follows each and has the same value as a number.

Exit status: 0 on success, 1 on failure, 2 for invalid usage.`

// helpTopics returns the pages of `perigee help` that do not describe a command.
func helpTopics() []*cobra.Command {
	return []*cobra.Command{
		{Use: "contexts", Short: "How a command selects its cluster and key", Long: contextsHelpText},
		{Use: "confirmations", Short: "Commands that can destroy data", Long: confirmationsHelpText()},
		{Use: "output", Short: "JSON output and exit status", Long: outputHelpText},
	}
}
