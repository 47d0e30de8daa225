// Package webhook finds out whether a request is the webhook of somebody who shares a secret with us: by the scheme of
// Standard Webhooks, of GitHub or of Stripe. It is pure: the body, the secrets and the time come in, the event or what
// is wrong comes out. Whether the event came before is for others to know.
package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// The schemes that Verify knows.
const (
	Standard = "standard" // standardwebhooks.com, also with the field names of Svix
	GitHub   = "github"
	Stripe   = "stripe"
)

// Schemes returns the names of all schemes.
func Schemes() []string { return []string{Standard, GitHub, Stripe} }

// Tolerance is how far the time of a signature may be from ours, either way.
const Tolerance = 5 * time.Minute

// Event is what a webhook says of itself.
type Event struct {
	ID   string    // the same whenever the event is sent again
	Type string    // what happened, in the sender's words; "" = not told
	Time time.Time // when it was signed; zero = the scheme does not say
}

// Secrets returns the secrets in a text that has one on each line. While a secret is changed, both the old and the new
// one count.
func Secrets(text string) (list []string) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			list = append(list, line)
		}
	}
	return list
}

// Verify returns the event of a request that one of the secrets signed. The body must have the bytes that came. Errors
// are for whoever set up the webhook: they name what to check, and no secret.
func Verify(scheme string, secrets []string, h http.Header, body []byte, now time.Time) (*Event, error) {
	if len(secrets) == 0 {
		return nil, fmt.Errorf("there is no secret to check it with")
	}
	switch scheme {
	case Standard:
		return standard(secrets, h, body, now)
	case GitHub:
		return github(secrets, h, body)
	case Stripe:
		return stripe(secrets, h, body, now)
	}
	return nil, fmt.Errorf("there is no scheme %q: use one of %s", scheme, strings.Join(Schemes(), ", "))
}

// standard checks "v1,<base64>", of which a field may have several, over "<id>.<Unix time>.<body>".
func standard(secrets []string, h http.Header, body []byte, now time.Time) (*Event, error) {
	prefix := "Webhook-"
	if h.Get("Webhook-Signature") == "" && h.Get("Svix-Signature") != "" {
		prefix = "Svix-"
	}
	id, stamp, err := h.Get(prefix+"Id"), h.Get(prefix+"Timestamp"), error(nil)
	if id == "" || stamp == "" || h.Get(prefix+"Signature") == "" {
		return nil, missing("webhook-id, webhook-timestamp and webhook-signature")
	}
	var signatures [][]byte
	for one := range strings.FieldsSeq(h.Get(prefix + "Signature")) {
		if version, text, _ := strings.Cut(one, ","); version == "v1" {
			if b, err := base64.StdEncoding.DecodeString(text); err == nil {
				signatures = append(signatures, b)
			}
		}
	}
	keys := make([][]byte, len(secrets))
	for i, s := range secrets {
		if keys[i], err = base64.RawStdEncoding.DecodeString(strings.TrimRight(strings.TrimPrefix(s, "whsec_"), "=")); err != nil || len(keys[i]) == 0 {
			return nil, fmt.Errorf("secret %d of %d is no base64: copy it as the sender shows it, with or without whsec_", i+1, len(secrets))
		}
	}
	if !signed(signatures, keys, id+"."+stamp+".", body) {
		return nil, mismatch(len(secrets))
	}
	e := &Event{ID: id, Type: fieldsOf(body).Type}
	e.Time, err = timely(stamp, now)
	return e, err
}

// github checks "sha256=<hex>" over the body. Neither time nor id are signed.
func github(secrets []string, h http.Header, body []byte) (*Event, error) {
	text, id := h.Get("X-Hub-Signature-256"), h.Get("X-Github-Delivery")
	if text == "" {
		return nil, missing("X-Hub-Signature-256, which GitHub sends once the webhook has a secret")
	}
	if id == "" {
		return nil, missing("X-GitHub-Delivery")
	}
	signature, err := hex.DecodeString(strings.TrimPrefix(text, "sha256="))
	if err != nil || !signed([][]byte{signature}, plain(secrets), "", body) {
		return nil, mismatch(len(secrets))
	}
	return &Event{ID: id, Type: h.Get("X-Github-Event")}, nil
}

// stripe checks "t=<Unix time>,v1=<hex>", with several v1 while a secret is changed, over "<Unix time>.<body>".
func stripe(secrets []string, h http.Header, body []byte, now time.Time) (*Event, error) {
	var stamp string
	var signatures [][]byte
	for one := range strings.SplitSeq(h.Get("Stripe-Signature"), ",") {
		switch name, value, _ := strings.Cut(strings.TrimSpace(one), "="); name {
		case "t":
			stamp = value
		case "v1":
			if b, err := hex.DecodeString(value); err == nil {
				signatures = append(signatures, b)
			}
		}
	}
	if stamp == "" || len(signatures) == 0 {
		return nil, missing("Stripe-Signature, with t= and v1=")
	}
	if !signed(signatures, plain(secrets), stamp+".", body) {
		return nil, mismatch(len(secrets))
	}
	f := fieldsOf(body)
	if f.ID == "" {
		return nil, fmt.Errorf("its body is no event of Stripe: it has no id")
	}
	at, err := timely(stamp, now)
	return &Event{ID: f.ID, Type: f.Type, Time: at}, err
}

// signed reports whether one of the signatures is that of one of the keys over before and body.
func signed(signatures, keys [][]byte, before string, body []byte) (ok bool) {
	for _, key := range keys {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(before))
		mac.Write(body)
		sum := mac.Sum(nil)
		for _, s := range signatures {
			ok = hmac.Equal(s, sum) || ok
		}
	}
	return ok
}

func plain(secrets []string) [][]byte {
	keys := make([][]byte, len(secrets))
	for i, s := range secrets {
		keys[i] = []byte(s)
	}
	return keys
}

// fieldsOf returns what bodies of JSON say of their event.
func fieldsOf(body []byte) (f struct{ ID, Type string }) {
	_ = json.Unmarshal(body, &f) // other bodies say nothing
	return f
}

// timely returns the time of a signature, which is known to be genuine.
func timely(stamp string, now time.Time) (time.Time, error) {
	seconds, err := strconv.ParseInt(stamp, 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("its time %.40q is none in Unix seconds", stamp)
	}
	at := time.Unix(seconds, 0).UTC()
	if off := now.Sub(at).Round(time.Second); off > Tolerance || off < -Tolerance {
		way := "old: it was held up or is a copy"
		if off < 0 {
			way, off = "ahead", -off
		}
		return at, fmt.Errorf("its signature is right, but %v %s, and %v is the limit: if new ones are refused, too, a clock is wrong, which says %s here", off, way, Tolerance, now.UTC().Format(time.RFC3339))
	}
	return at, nil
}

func missing(field string) error {
	return fmt.Errorf("it lacks %s: either it comes from somebody else, or a proxy on the way removes fields", field)
}

func mismatch(secrets int) error {
	which := "the secret"
	if secrets > 1 {
		which = fmt.Sprintf("any of the %d secrets", secrets)
	}
	return fmt.Errorf("its signature is not that of %s: compare it with what the sender shows for this very address; a proxy that changes the body breaks signatures, too", which)
}
