package bundle

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/webhook"
)

// EventProblem is the event of a trigger that receives the starts and ends of the problems in `perigee status`.
const EventProblem = "problem"

// checkEventTrigger checks a state, event or webhook trigger and returns an ID for detecting duplicates.
func (c *manifestChecker) checkEventTrigger(key string, m *perigee.Manifest, t *perigee.Trigger) (id string, ok bool) {
	c.checkDeliveryOptions(key, t)
	if _, has := m.State[t.State]; t.State != "" && !has {
		c.addProblem(key+".state", "there is no bucket %s: declare [state.%s], or name an existing bucket", quote(t.State), t.State)
	}
	if m.State[t.State].Store == perigee.StoreNATS {
		c.addProblem(key+".state", "bucket %s is in NATS, where changes cannot trigger functions: remove its store key, or send a message to a queue", quote(t.State))
	}
	if owner := m.State[t.State].Function; owner != "" {
		c.addProblem(key+".state", "bucket %s belongs to %s, and its changes trigger only that function: move the trigger there", quote(t.State), quote(owner))
	}
	if t.Prefix != "" && t.State == "" {
		c.addProblem(key+".prefix", "prefix applies only to state triggers: remove it, or set the key state to a bucket name")
	}
	c.checkEmptyOrOneOf(key+".event", t.Event, perigee.EventDeploy, perigee.EventNodeDied, EventProblem)
	c.checkEmptyOrOneOf(key+".webhook", t.Webhook, webhook.Schemes()...)
	if err := perigee.CheckEnvName(t.Secret); t.Webhook != "" && err != nil {
		c.addProblem(key+".secret", "name the secret that signs the webhook, and set its value with `perigee secret set`: %v", err)
	}
	if t.Secret != "" && t.Webhook == "" {
		c.addProblem(key+".secret", "secret applies only to webhook triggers: remove it")
	}
	return t.UniqueQueueName(), true
}
