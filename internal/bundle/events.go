package bundle

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/webhook"
)

// onEvent checks a state, event or webhook trigger and returns an ID for detecting duplicates.
func (c *checker) onEvent(key string, m *perigee.Manifest, t *perigee.Trigger) (id string, ok bool) {
	c.onMessages(key, t)
	if _, has := m.State[t.State]; t.State != "" && !has {
		c.add(key+".state", "there is no bucket %s: declare [state.%s], or name an existing bucket", quote(t.State), t.State)
	}
	if m.State[t.State].Store == perigee.StoreNATS {
		c.add(key+".state", "bucket %s is in NATS, where changes cannot trigger functions: remove its store key, or send a message to a queue", quote(t.State))
	}
	if t.Prefix != "" && t.State == "" {
		c.add(key+".prefix", "prefix applies only to state triggers: remove it, or name the bucket in state")
	}
	c.choice(key+".event", t.Event, perigee.EventDeploy, perigee.EventNodeDied)
	c.choice(key+".webhook", t.Webhook, webhook.Schemes()...)
	if err := perigee.CheckEnvName(t.Secret); t.Webhook != "" && err != nil {
		c.add(key+".secret", "name the secret that signs the webhook, and set its value with `perigee secret set`: %v", err)
	}
	if t.Secret != "" && t.Webhook == "" {
		c.add(key+".secret", "secret applies only to webhook triggers: remove it")
	}
	return t.UniqueQueueName(), true
}
