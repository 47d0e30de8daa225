package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

func newQueue(t *clusterTarget) *cobra.Command {
	return newCommandGroup("queue", "Manage message queues", newQueueLs(t), newQueuePeek(t), newQueueRetry(t), newQueuePurge(t), newQueuePause(t), newQueueResume(t), newQueueKey(t))
}

func newQueueLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [FUNCTION]",
		Short: "List queues and their backlogs",
		Long: "List the queues of one function or of all functions. DEAD counts dead letters, which are messages that\n" +
			"failed every attempt. A count with + is a lower bound. If a queue cannot be read, its counts are ? and the\n" +
			"exit code is 1. See docs/write/triggers.md for how to declare a queue.",
		Example: "  perigee queue ls digest",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			list, err := p.Queues(cmd.Context(), strings.Join(args, ""))
			if err != nil {
				return err
			}

			out := display.NewTable("FUNCTION", "QUEUE", "PATH", "WAITING", "OLDEST", "DEAD")
			out.EmptyMessage = "no function has a queue within this key's scope"
			unreadable := 0
			for _, s := range list {
				oldest := "-"
				if s.Oldest != nil {
					oldest = display.Age(*s.Oldest)
				}
				waiting, dead := strconv.Itoa(s.Waiting), strconv.Itoa(s.Dead)
				if s.Trouble != "" {
					fmt.Fprintf(cmd.ErrOrStderr(), "%s %s: %s\n", s.Function, s.Queue, s.Trouble)
					waiting, oldest, dead = "?", "?", "?"
					unreadable++
				}
				path := cmp.Or(s.Path, "(no trigger)")
				if s.Paused != nil {
					path += " (" + describePause(s.Paused) + ")"
				}
				out.AddRow(s.Function, s.Queue, path, waiting, oldest, dead)
			}

			if err := t.printTable(cmd, list, out); err != nil || unreadable == 0 {
				return err
			}
			return fmt.Errorf("cannot read %s: see `perigee status`", display.Plural(unreadable, "queue"))
		}),
	}
}

func newQueuePeek(t *clusterTarget) *cobra.Command {
	var dead bool
	var limit int
	c := &cobra.Command{
		Use:     "peek FUNCTION QUEUE",
		Short:   "Show queued messages without removing them",
		Example: "  perigee queue peek digest mail --dead",
		RunE: withFunctionClient(t.stateClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			list, err := p.PeekQueue(cmd.Context(), args[0], queueName(args[1], dead), limit)
			if err != nil {
				return err
			}
			out := display.NewTable("ID", "AGE", "ATTEMPTS", "STATUS", "MESSAGE")
			out.EmptyMessage = "no messages"
			for _, m := range list {
				text := fmt.Sprintf("%d bytes", len(m.Base64))
				if m.Text != nil {
					text = strconv.Quote(*m.Text)
				}
				if runes := []rune(text); len(runes) > 60 {
					text = string(runes[:57]) + "..."
				}
				out.AddRow(m.ID, display.Age(m.Sent), strconv.Itoa(m.Tries), strconv.Itoa(m.Status), text)
			}
			return t.printTable(cmd, list, out)
		}),
	}
	c.Flags().BoolVar(&dead, "dead", false, "show dead letters instead of waiting messages")
	c.Flags().IntVarP(&limit, "limit", "n", 20, "show at most `N` messages, up to 1000")
	return c
}

func queueName(name string, dead bool) string {
	if dead {
		return queueformat.Dead(name)
	}
	return name
}

func newQueueRetry(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "retry FUNCTION QUEUE [ID…]",
		Short:   "Redeliver dead letters",
		Long:    "Move dead letters back to the queue and reset their attempt counts. If you give no IDs, all dead\nletters of the queue are retried.",
		Example: "  perigee queue retry digest mail order-17",
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.changeQueue(cmd, "retry", args[0], args[1], args[2:], "requeued")
		},
	}
}

func newQueuePurge(t *clusterTarget) *cobra.Command {
	var dead bool
	c := &cobra.Command{
		Use:     "purge FUNCTION QUEUE [ID…]",
		Short:   "Delete queued messages",
		Long:    "Delete the messages with the given IDs, or all messages of the queue. Deliveries that are already in\nprogress continue, and are retried if they fail.",
		Example: "  perigee queue purge digest mail --dead",
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.changeQueue(cmd, "purge", args[0], queueName(args[1], dead), args[2:], "deleted")
		},
	}
	c.Flags().BoolVar(&dead, "dead", false, "delete dead letters instead of waiting messages")
	return c
}

func (t *clusterTarget) changeQueue(cmd *cobra.Command, action, function, name string, ids []string, verb string) error {
	p, err := t.adminClient(cmd.Context())
	if err != nil {
		return err
	}
	if action == "purge" {
		if err := confirmOutage(cmd, purgeWarning(cmd, p, function, name, ids)); err != nil {
			return err
		}
	}
	n, err := p.ChangeQueue(cmd.Context(), action, function, name, ids)
	if err != nil {
		return err
	}
	return t.printResult(cmd, map[string]int{"messages": n}, "%d messages %s\n", n, verb)
}

// purgeWarning says what a purge deletes. name may be that of a queue's dead letters.
func purgeWarning(cmd *cobra.Command, p *admin.UserClient, function, name string, ids []string) string {
	what := "all messages"
	list, _ := p.Queues(cmd.Context(), function) // the purge explains a failure
	for _, s := range list {
		count, noun := s.Waiting, "waiting message"
		if name == queueformat.Dead(s.Queue) {
			name, count, noun = s.Queue, s.Dead, "dead letter"
		}
		if name == s.Queue {
			what = "all " + noun + "s"
			if s.Trouble == "" {
				what = display.Plural(count, noun)
			}
		}
	}
	if len(ids) > 0 {
		what = display.List(ids)
	}
	return fmt.Sprintf("deleting %s from queue %s of %s cannot be undone", what, name, function)
}

func newQueuePause(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "pause FUNCTION [QUEUE]",
		Short: "Stop delivering messages without a deploy",
		Long: "Pause one queue of a function, or all of them, including those of events and webhooks. A paused queue\n" +
			"still accepts messages, and they do not expire. The pause lasts through deploys, restarts and failovers.\n" +
			"Deliveries in progress continue.",
		Example: "  perigee queue pause digest mail",
		RunE:    func(cmd *cobra.Command, args []string) error { return t.pauseTriggers(cmd, perigee.TriggerQueue, args) },
	}
}

func newQueueResume(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "resume FUNCTION [QUEUE]",
		Short:   "Resume paused queues",
		Long:    "Resume one queue of a function, or all of them. The waiting messages are then delivered.",
		Example: "  perigee queue resume digest mail",
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.resumeTriggers(cmd, perigee.TriggerQueue, args)
		},
	}
}

func newQueueKey(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "key",
		Short: "Generate a key that lets an external sender post to a queue",
		Long: "Print a new key and its digest. Give the key to the sender and put the digest in perigee.toml.\n" +
			"The sender posts to https://HOST/.well-known/perigee/queue/QUEUE with `Authorization: Bearer KEY`.",
		Example: "  perigee queue key",
		RunE: func(cmd *cobra.Command, _ []string) error {
			key := queueformat.NewID()
			if t.jsonOutput {
				return printJSON(cmd.OutOrStdout(), map[string]string{"key": key, "digest": queueformat.DigestOf(key)})
			}
			fmt.Fprintln(cmd.OutOrStdout(), key)
			fmt.Fprintf(cmd.ErrOrStderr(), "add this to the queue's [[on]] table: key = %q\n", queueformat.DigestOf(key))
			return nil
		},
	}
}
