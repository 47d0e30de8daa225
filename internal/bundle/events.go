package bundle

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/webhook"
)

// onEvent checks a trigger that hears of events. Those with the same id are the same.
func (c *checker) onEvent(key string, m *perigee.Manifest, t *perigee.Trigger) (id string, ok bool) {
	c.onMessages(key, t)
	if _, has := m.State[t.State]; t.State != "" && !has {
		c.add(key+".state", "there is no bucket %s: write [state.%s], or name one of those that the function has", quote(t.State), t.State)
	}
	if m.State[t.State].Store == perigee.StoreNATS {
		c.add(key+".state", "bucket %s is in NATS, whose changes no node follows: leave its store out, or send a message to a queue", quote(t.State))
	}
	if t.Prefix != "" && t.State == "" {
		c.add(key+".prefix", "it is for keys of a bucket: leave it out, or name the bucket in state")
	}
	c.choice(key+".event", t.Event, perigee.EventDeploy, perigee.EventNodeDied)
	c.choice(key+".webhook", t.Webhook, webhook.Schemes()...)
	if err := perigee.CheckEnvName(t.Secret); t.Webhook != "" && err != nil {
		c.add(key+".secret", "name the secret that signs the webhook, and set its value with `perigee secret set`: %v", err)
	}
	if t.Secret != "" && t.Webhook == "" {
		c.add(key+".secret", "it is for webhooks: leave it out")
	}
	return t.UniqueQueueName(), true
}
