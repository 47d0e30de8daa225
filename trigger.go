package perigee

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Trigger runs a function without a client, by sending a request to one of its paths. Exactly one of Cron,
// Queue, State, Event and Webhook is set.
type Trigger struct {
	Cron  string `toml:"cron" json:"cron,omitempty"`   // a crontab expression
	Queue string `toml:"queue" json:"queue,omitempty"` // the name of a queue
	State string `toml:"state" json:"state,omitempty"` // the name of a bucket to watch
	Event string `toml:"event" json:"event,omitempty"` // EventDeploy or EventNodeDied

	Webhook string `toml:"webhook" json:"webhook,omitempty"` // a signature scheme of package webhook

	Path string `toml:"path" json:"path,omitempty"` // relative to the function's first route; default "/"

	Zone    string   `toml:"zone" json:"zone,omitempty"`         // the IANA time zone of Cron; default UTC
	CatchUp Duration `toml:"catch_up" json:"catch_up,omitempty"` // how late a scheduled run may start; default DefaultCatchUp

	Prefix string `toml:"prefix" json:"prefix,omitempty"` // limits State to keys with this prefix
	Secret string `toml:"secret" json:"secret,omitempty"` // name of the function's secret that signs Webhook
	Key    string `toml:"key" json:"key,omitempty"`       // space-separated digests of the keys of external senders to Queue

	Retry int `toml:"retry" json:"retry,omitempty"` // retries of a failed message; 0 means DefaultRetry, NoRetry means none
	Batch int `toml:"batch" json:"batch,omitempty"` // maximum messages per request; 0 disables batching

	Concurrency int `toml:"concurrency" json:"concurrency,omitempty"` // maximum deliveries in flight; default 16
}

// Jobs says how a client or a probe could reach the code of a function's triggers.
type Jobs struct {
	Paths     []string `json:"paths,omitempty"`      // paths that only triggers may request, relative to the first route
	Unprobed  bool     `json:"unprobed,omitempty"`   // a request for the first route could run a job
	LambdaOff bool     `json:"lambda_off,omitempty"` // Lambda.HTTP has defaulted to "off"
}

// Trigger kinds, as they appear in the Perigee-Trigger header.
const (
	TriggerCron    = "cron"
	TriggerQueue   = "queue"
	TriggerState   = "state"
	TriggerEvent   = "event"
	TriggerWebhook = "webhook"
)

// Cluster events that can trigger a function.
const (
	EventDeploy   = "deploy"    // a function got a new live revision
	EventNodeDied = "node-died" // a node stopped responding without leaving the cluster
)

// Kind returns one of the Trigger constants.
func (t *Trigger) Kind() string {
	switch {
	case t.Queue != "":
		return TriggerQueue
	case t.State != "":
		return TriggerState
	case t.Event != "":
		return TriggerEvent
	case t.Webhook != "":
		return TriggerWebhook
	}
	return TriggerCron
}

// Line returns the short name of the queue that holds the trigger's messages, or "" for a schedule. The name
// contains no slash. Different triggers can have the same Line; see Manifest.QueueNames.
func (t *Trigger) Line() string {
	switch kind := t.Kind(); kind {
	case TriggerState:
		return kind + ":" + queueNamePart(t.State+"/"+t.Prefix)
	case TriggerEvent:
		return kind + ":" + t.Event
	case TriggerWebhook:
		return kind + ":" + queueNamePart(t.Path)
	}
	return t.Queue
}

// UniqueQueueName returns a queue name that no trigger with another source has. For state and webhook
// triggers it is Line followed by a hash of the exact prefix or path.
func (t *Trigger) UniqueQueueName() string {
	exact := t.Prefix
	if t.Webhook != "" {
		exact = strings.Trim(t.Path, "/")
	} else if t.State == "" {
		return t.Line()
	}
	sum := sha256.Sum256([]byte(exact))
	return t.Line() + "~" + hex.EncodeToString(sum[:6])
}

// QueueNames returns the name of the queue of each trigger in On. It is the trigger's Line, unless several
// triggers share that; each of those uses its UniqueQueueName.
func (m *Manifest) QueueNames() []string {
	names, uses := make([]string, len(m.On)), map[string]int{}
	for i := range m.On {
		names[i] = m.On[i].Line()
		uses[names[i]]++
	}
	for i, name := range names {
		if uses[name] > 1 {
			names[i] = m.On[i].UniqueQueueName()
		}
	}
	return names
}

// queueNamePart replaces the characters of a path or key that cannot appear in a queue name. Stored messages
// depend on the result.
func queueNamePart(s string) string {
	return strings.Map(func(c rune) rune {
		if (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' || c == '_' {
			return c
		}
		return ':'
	}, strings.Trim(s, "/"))
}

// SecretNames returns the secrets that a function needs, for its environment, its password and its webhooks.
func (m *Manifest) SecretNames() []string {
	names := slices.Clone(m.Secrets)
	if m.PasswordSecret != "" && !slices.Contains(names, m.PasswordSecret) {
		names = append(names, m.PasswordSecret)
	}
	for _, t := range m.On {
		if t.Secret != "" && !slices.Contains(names, t.Secret) {
			names = append(names, t.Secret)
		}
	}
	return names
}

// Where returns the path to which the trigger's requests are sent.
func (t *Trigger) Where() string { return cmp.Or(t.Path, "/") }

// IsWebhookWithoutPath reports whether a webhook is at the root only by default. Its handler may then take every request
// for a verified event.
func (t *Trigger) IsWebhookWithoutPath() bool { return t.Webhook != "" && t.Path == "" }

// KeepsState reports whether the function stores data on the nodes, in its own buckets, databases or blob stores, or for
// its triggers. A function that runs at its primary needs one even if it stores nothing.
func (m *Manifest) KeepsState() bool {
	if m.RunsAtPrimary() {
		return true
	}
	for _, b := range m.State {
		if b.Store != StoreNATS && b.Function == "" {
			return true
		}
	}
	for _, d := range m.SQL {
		if d.Function == "" {
			return true
		}
	}
	for _, b := range m.Blobs {
		if b.Function == "" { // even a blob store in S3 has its location on the nodes
			return true
		}
	}
	return len(m.On) > 0
}

type triggerKey struct{}

// WithTrigger returns a context that marks a request as sent by a trigger of the given kind.
func WithTrigger(ctx context.Context, kind string) context.Context {
	return context.WithValue(ctx, triggerKey{}, kind)
}

// TriggerFrom returns the kind of trigger that sent a request, or "" if a client or another function sent it.
func TriggerFrom(ctx context.Context) string {
	if DepthFrom(ctx) > 0 {
		return ""
	}
	kind, _ := ctx.Value(triggerKey{}).(string)
	return kind
}

// Pause stops some of a function's schedules or queues. It is not part of a revision, so it outlasts deploys.
type Pause struct {
	Kind string `json:"kind"` // TriggerCron or TriggerQueue
	// Target is the path or the expression of schedules, or the name of a queue. "" selects all of the kind.
	Target  string `json:"target,omitempty"`
	Resumed bool   `json:"resumed,omitempty"` // the pause has ended, and the fields below describe its end

	At         time.Time `json:"at"`
	Author     KeyID     `json:"author"`
	AuthorName string    `json:"author_name,omitempty"` // name of the author's key, if it has one
}

// Subject names the paused triggers, such as `all schedules` or `queue "mail"`.
func (p Pause) Subject() string {
	noun := "queue"
	if p.Kind == TriggerCron {
		noun = "schedule"
	}
	if p.Target == "" {
		return "all " + noun + "s"
	}
	return fmt.Sprintf("%s %.200q", noun, p.Target)
}

// By returns the name of the author's key, or its ID if it has no name.
func (p Pause) By() string { return cmp.Or(p.AuthorName, string(p.Author)) }

// ActivePauses returns the pauses that have not been resumed.
func (fn *Function) ActivePauses() (active []Pause) {
	for _, p := range fn.Pauses {
		if !p.Resumed {
			active = append(active, p)
		}
	}
	return active
}
