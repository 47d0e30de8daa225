package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// Every command is in exactly one of the three lists below, by its path without "perigee". A test walks the command tree.

// destructiveCommands call confirmOutage before they cause the loss that is described here. Each gets the flag --yes.
var destructiveCommands = map[string]string{
	"backup enable":        "older restore points, with a shorter --retention",
	"backup resolve":       "the other histories of a backup, after the retention period",
	"blob drop":            "a blob store",
	"blob move":            "unfinished uploads, with --abort-uploads",
	"blob rm":              "the named objects",
	"context rm":           "the key of a saved login",
	"deploy":               "data that the revision drops or expires",
	"domain rm":            "the certificates of the domains, which are no longer served",
	"erase-logs":           "log lines and the records of requests",
	"node rm":              "code that only the node may run, and with --lose-state any state that depends on it",
	"objects drop":         "all objects of a class",
	"objects rm":           "an object's storage and alarm",
	"preview rm":           "a preview's data and secrets",
	"promote":              "data that the revision drops or expires",
	"queue purge":          "waiting messages or dead letters",
	"region add":           "code and replicas on the nodes that a hard rule then excludes",
	"restore":              "writes after the backup",
	"rm":                   "a function's code, secrets and logs, and its data later or with --data",
	"rollback":             "data that the revision drops or expires",
	"secret rm":            "a secret's value",
	"sql drop":             "a database, or that of a tenant",
	"sql erase-history":    "the earlier versions of a database",
	"sql import":           "the present tables",
	"sql migrations apply": "whatever the migrations delete",
	"sql restore":          "writes after the chosen time",
	"state discard":        "a set-aside copy",
	"state drop":           "a bucket",
	"state promote":        "writes that the promoted copy lacks",
	"state reinstate":      "writes that the reinstated copy lacks",
	"state reset":          "state that a backup or a lost node could still supply",
	"state rm":             "a key's value",
	"workflow restart":     "the results of the steps that run again, and waiting events",
	"workflow rm":          "an instance with its parameters and results",
	"workflow terminate":   "an instance's remaining steps",
}

// writingCommands store the values or run the code that the user supplies, as a client of the app would. They cannot tell
// a loss from an intended write, and often have their data on standard input, so they do not ask.
var writingCommands = []string{
	"blob proxy", "blob put", "cert import", "cron run", "dev", "invoke", "queue retry", "run", "secret import", "secret set",
	"sql exec", "sql proxy", "sql shell", "state import", "state put", "trigger test",
	"workflow event", "workflow resume", "workflow run",
}

// preservingCommands delete and overwrite none of a cluster's stored data.
var preservingCommands = []string{
	"admit", "bill", "budget", "build", "cache purge", "check", "cron ls", "dashboard", "history", "licenses", "login", "logs", "ls",
	"new", "plan", "preview ls", "sandbox", "secret ls", "show", "split", "status", "tail", "types", "usage", "version", "what-if",
	"backup", "backup create", "backup disable", "backup status", "backup verify",
	"blob get", "blob ls", "blob revoke-urls", "blob sign",
	"cert ca", "cert ls", "cert renew",
	"cluster init", "cluster join",
	"workerd install",
	"context ls", "context use",
	"domain add", "domain ls", "domain show",
	"explain placement", "explain route",
	"key create", "key ls", "key rename", "key revoke",
	"node drain", "node export", "node ls", "node run", "node upgrade",
	"objects cells", "objects export", "objects keys", "objects ls", "objects move", "objects show", "objects sql",
	"placement set", "placement show",
	"cron pause", "cron resume", "debug",
	"queue key", "queue ls", "queue pause", "queue peek", "queue resume",
	"region ls",
	"sql export", "sql history", "sql ls", "sql migrations ls",
	"state export", "state get", "state ls", "state move",
	"token create", "token ls", "token revoke",
	"workflow ls", "workflow pause", "workflow show",
}

// commandName returns the name under which a command is declared.
func commandName(c *cobra.Command) string { return strings.TrimPrefix(c.CommandPath(), "perigee ") }

// addYesFlags gives --yes to the destructive commands at or below c.
func addYesFlags(c *cobra.Command) {
	if destructiveCommands[commandName(c)] != "" {
		c.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	}
	for _, sub := range c.Commands() {
		addYesFlags(sub)
	}
}

func confirmationsHelpText() string {
	var text strings.Builder
	text.WriteString("Before a command destroys data or lifts a restriction, it names the effect and the cluster. If standard\n" +
		"input and standard error are terminals, it then asks whether to continue.\n--yes or " + yesEnvVar + "=1 skips the question.\n\n" +
		"Without that question, deploy, promote and rollback destroy data only with --yes. Opening access needs\n" +
		"--allow-access or a line in the manifest.\n\n" +
		"These commands can destroy data:\n\n")
	for _, name := range slices.Sorted(maps.Keys(destructiveCommands)) {
		fmt.Fprintf(&text, "    %-22s%s\n", name, destructiveCommands[name])
	}
	text.WriteString("\nThese commands write your values or run your code, which can overwrite data. They never ask:\n")
	for row := range slices.Chunk(writingCommands, 4) {
		text.WriteString("\n    " + strings.Join(row, ", "))
	}
	return text.String()
}
