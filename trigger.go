package perigee

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
)

// Trigger has a function run without a client: its request comes to a path of the function like any other. One key
// says what sets it off, the others belong to some of those.
type Trigger struct {
	Cron  string `toml:"cron" json:"cron,omitempty"`   // a time: minute, hour, day of the month, month, day of the week
	Queue string `toml:"queue" json:"queue,omitempty"` // a message in the queue of that name
	State string `toml:"state" json:"state,omitempty"` // a change in the bucket of that name
	Event string `toml:"event" json:"event,omitempty"` // something in the cluster: EventDeploy or EventNodeDied

	Webhook string `toml:"webhook" json:"webhook,omitempty"` // a signed request: a scheme of package webhook

	Path string `toml:"path" json:"path,omitempty"` // below the function's first route; "" = "/"

	Zone    string   `toml:"zone" json:"zone,omitempty"`         // where Cron's times are shown, as in the IANA database; "" = UTC
	CatchUp Duration `toml:"catch_up" json:"catch_up,omitempty"` // how late a run of Cron may begin; 0 = DefaultCatchUp

	Prefix string `toml:"prefix" json:"prefix,omitempty"` // of the keys in State that count; "" = all do
	Secret string `toml:"secret" json:"secret,omitempty"` // name of the function's secret that signs Webhook
	Key    string `toml:"key" json:"key,omitempty"`       // digests of the keys with which others may send to Queue, apart by spaces; "" = nobody may

	Retry int `toml:"retry" json:"retry,omitempty"` // how often a message that the function refused is sent again; 0 = DefaultRetry, NoRetry = never
	Batch int `toml:"batch" json:"batch,omitempty"` // messages that one request has at most, as a list; 0 = each has its own request
}

// The kinds of triggers, as requests name them in Perigee-Trigger.
const (
	TriggerCron    = "cron"
	TriggerQueue   = "queue"
	TriggerState   = "state"
	TriggerEvent   = "event"
	TriggerWebhook = "webhook"
)

// The events in a cluster that set functions off.
const (
	EventDeploy   = "deploy"    // a function has another live revision
	EventNodeDied = "node-died" // a node stays silent, and said no goodbye
)

// Kind returns what sets the trigger off.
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

// Line returns the name under which messages for the trigger wait, in the state of its function; "" = none do. It has
// no "/".
func (t *Trigger) Line() string {
	switch kind := t.Kind(); kind {
	case TriggerState:
		return kind + ":" + plain(t.State+"/"+t.Prefix)
	case TriggerEvent:
		return kind + ":" + t.Event
	case TriggerWebhook:
		return kind + ":" + plain(t.Path)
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

// plain returns a path or a key as a part of a name.
func plain(s string) string {
	return strings.Map(func(c rune) rune {
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '_' {
			return c
		}
		return ':'
	}, strings.Trim(s, "/"))
}

// SecretNames returns the secrets that a function needs: those that its guest gets, and those of its webhooks.
func (m *Manifest) SecretNames() []string {
	names := slices.Clone(m.Secrets)
	for _, t := range m.On {
		if t.Secret != "" && !slices.Contains(names, t.Secret) {
			names = append(names, t.Secret)
		}
	}
	return names
}

// Where returns the path of its requests.
func (t *Trigger) Where() string { return cmp.Or(t.Path, "/") }

// KeepsState reports whether functions with the manifest have state on the nodes: buckets of their own, or what the
// gateway keeps for their triggers.
func (m *Manifest) KeepsState() bool {
	for _, b := range m.State {
		if b.Store != StoreNATS {
			return true
		}
	}
	return len(m.On) > 0
}

type triggerKey struct{}

// WithTrigger returns a context of a request that no client sends, but a trigger of this kind.
func WithTrigger(ctx context.Context, kind string) context.Context {
	return context.WithValue(ctx, triggerKey{}, kind)
}

// TriggerFrom returns the kind of trigger that sends the request of a context; "" if it is a client's, or that of another
// function.
func TriggerFrom(ctx context.Context) string {
	if DepthFrom(ctx) > 0 {
		return ""
	}
	kind, _ := ctx.Value(triggerKey{}).(string)
	return kind
}
