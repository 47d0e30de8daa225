package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/queue"
)

func newQueue(t *target) *cobra.Command {
	return group("queue", "Messages that wait for functions", newQueueLs(t), newQueuePeek(t), newQueueRetry(t), newQueuePurge(t), newQueueKey(t))
}

func newQueueLs(t *target) *cobra.Command {
	return &cobra.Command{
		Use: "ls [FUNCTION]", Short: "List queues, with how much waits in them", Args: atMost(1),
		Long: "Ls lists the queues of all functions, or of one. DEAD counts messages that the function refused to the end.\n" +
			"Manifests set queues: docs/triggers.md says how.",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.person(cmd.Context())
			if err != nil {
				return err
			}
			list, err := p.Queues(cmd.Context(), strings.Join(args, ""))
			if err != nil {
				return err
			}
			out := newTable("FUNCTION", "QUEUE", "PATH", "WAITING", "OLDEST", "DEAD")
			out.none = "no function has a queue"
			for _, s := range list {
				oldest, more := "-", ""
				if s.Oldest != nil {
					oldest = age(*s.Oldest)
				}
				if s.More {
					more = "+"
				}
				out.row(s.Function, s.Queue, cmp.Or(s.Path, "(none takes them)"), strconv.Itoa(s.Waiting)+more, oldest, strconv.Itoa(s.Dead)+more)
				if s.Trouble != "" {
					fmt.Fprintf(cmd.ErrOrStderr(), "%s %s: %s\n", s.Function, s.Queue, s.Trouble)
				}
			}
			return t.print(cmd, list, out)
		},
	}
}

func newQueuePeek(t *target) *cobra.Command {
	var dead bool
	var limit int
	c := &cobra.Command{
		Use: "peek FUNCTION QUEUE", Short: "Show messages that wait, and leave them where they are", Args: exactly("FUNCTION", "QUEUE"),
		Example: "  perigee queue peek digest mail --dead",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			list, err := p.PeekQueue(cmd.Context(), args[0], lineOf(args[1], dead), limit)
			if err != nil {
				return err
			}
			out := newTable("ID", "AGE", "TRIES", "STATUS", "MESSAGE")
			out.none = "no message waits"
			for _, m := range list {
				text := fmt.Sprintf("%d bytes", len(m.Base64))
				if m.Text != nil {
					text = strconv.Quote(*m.Text)
				}
				if runes := []rune(text); len(runes) > 60 {
					text = string(runes[:57]) + "..."
				}
				out.row(m.ID, age(m.Sent), strconv.Itoa(m.Tries), strconv.Itoa(m.Status), text)
			}
			return t.print(cmd, list, out)
		},
	}
	c.Flags().BoolVar(&dead, "dead", false, "those that the function refused to the end")
	c.Flags().IntVarP(&limit, "limit", "n", 20, "`N` messages at most, up to 1000")
	return c
}

func lineOf(name string, dead bool) string {
	if dead {
		return queue.Dead(name)
	}
	return name
}

// queueArgs takes FUNCTION, QUEUE and any number of IDs.
func queueArgs(cmd *cobra.Command, args []string) error {
	return exactly("FUNCTION", "QUEUE")(cmd, args[:min(len(args), 2)])
}

func newQueueRetry(t *target) *cobra.Command {
	return &cobra.Command{
		Use: "retry FUNCTION QUEUE [ID…]", Short: "Send dead messages again", Args: queueArgs,
		Long: "Retry has messages that the function refused to the end wait again, as if they were new: all, or those named.",
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.changeQueue(cmd, "retry", args[0], args[1], args[2:], "wait again")
		},
	}
}

func newQueuePurge(t *target) *cobra.Command {
	var dead bool
	c := &cobra.Command{
		Use: "purge FUNCTION QUEUE [ID…]", Short: "Delete messages that wait", Args: queueArgs,
		Long: "Purge deletes the messages of a queue, or those named. What is under way to the function goes on.",
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.changeQueue(cmd, "purge", args[0], lineOf(args[1], dead), args[2:], "are gone")
		},
	}
	c.Flags().BoolVar(&dead, "dead", false, "those that the function refused to the end")
	return c
}

func (t *target) changeQueue(cmd *cobra.Command, do, function, line string, ids []string, what string) error {
	p, err := t.person(cmd.Context())
	if err != nil {
		return err
	}
	n, err := p.ChangeQueue(cmd.Context(), do, function, line, ids)
	if err != nil {
		return err
	}
	if t.json {
		return printJSON(cmd.OutOrStdout(), map[string]int{"messages": n})
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%d messages %s\n", n, what)
	return nil
}

func newQueueKey(t *target) *cobra.Command {
	return &cobra.Command{
		Use: "key", Short: "Make a key with which others may send to a queue, and do nothing else", Args: exactly(),
		Long: "Key prints a new key, which is for the sender alone, and its digest, which is for perigee.toml.\n" +
			"The sender posts to https://HOST/.well-known/perigee/queue/QUEUE with `Authorization: Bearer KEY`.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			key := queue.NewID()
			if t.json {
				return printJSON(cmd.OutOrStdout(), map[string]string{"key": key, "digest": queue.DigestOf(key)})
			}
			fmt.Fprintln(cmd.OutOrStdout(), key)
			fmt.Fprintf(cmd.ErrOrStderr(), "below the [[on]] of the queue, write: key = %q\n", queue.DigestOf(key))
			return nil
		},
	}
}
