// Package webhook verifies the signatures of Standard Webhooks, GitHub and Stripe. It does no I/O and keeps no
// state, so the caller must detect duplicate events.
//
// The providers' libraries include clients for their entire APIs, and respond only after the handler has run.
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

// Signature schemes that Verify supports.
const (
	Standard = "standard" // standardwebhooks.com, including Svix's header names
	GitHub   = "github"
	Stripe   = "stripe"
)

// Schemes returns the names of all schemes.
func Schemes() []string { return []string{Standard, GitHub, Stripe} }

// Tolerance is the maximum difference between a signature's timestamp and the current time, in either direction.
const Tolerance = 5 * time.Minute

// Event is the metadata of a verified webhook.
type Event struct {
	ID   string    // the same for every redelivery
	Type string    // the sender's event type, if any
	Time time.Time // the signature's timestamp; zero if the scheme has none
}

// Secrets splits text into secrets, one per line. During a rotation, both the old and the new secret are valid.
func Secrets(text string) (list []string) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			list = append(list, line)
		}
	}
	return list
}

// Verify checks that a request was signed with one of the secrets, and returns its event. body must be the exact
// bytes received. Errors say what to check and never contain a secret.
func Verify(scheme string, secrets []string, h http.Header, body []byte, now time.Time) (*Event, error) {
	if len(secrets) == 0 {
		return nil, fmt.Errorf("no webhook secret is set")
	}
	switch scheme {
	case Standard:
		return verifyStandardWebhook(secrets, h, body, now)
	case GitHub:
		return verifyGitHub(secrets, h, body)
	case Stripe:
		return verifyStripe(secrets, h, body, now)
	}
	return nil, fmt.Errorf("unknown scheme %q: use one of %s", scheme, strings.Join(Schemes(), ", "))
}

// verifyStandardWebhook checks signatures of the form "v1,<base64>" over "<id>.<Unix time>.<body>". The header may
// contain several.
func verifyStandardWebhook(secrets []string, h http.Header, body []byte, now time.Time) (*Event, error) {
	prefix := "Webhook-"
	if h.Get("Webhook-Signature") == "" && h.Get("Svix-Signature") != "" {
		prefix = "Svix-"
	}
	id, stamp, err := h.Get(prefix+"Id"), h.Get(prefix+"Timestamp"), error(nil)
	if id == "" || stamp == "" || h.Get(prefix+"Signature") == "" {
		return nil, missingHeaderError("the headers webhook-id, webhook-timestamp and webhook-signature")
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
			return nil, fmt.Errorf("secret %d of %d is not valid base64: copy it exactly as the sender displays it, with or without whsec_", i+1, len(secrets))
		}
	}
	if !anySignatureMatches(signatures, keys, id+"."+stamp+".", body) {
		return nil, signatureMismatchError(len(secrets))
	}
	e := &Event{ID: id, Type: parseEventIDAndType(body).Type}
	e.Time, err = checkTimestamp(stamp, now)
	return e, err
}

// verifyGitHub checks a signature of the form "sha256=<hex>" over the body. GitHub signs neither a time nor the
// ID.
func verifyGitHub(secrets []string, h http.Header, body []byte) (*Event, error) {
	text, id := h.Get("X-Hub-Signature-256"), h.Get("X-Github-Delivery")
	if text == "" {
		return nil, missingHeaderError("the header X-Hub-Signature-256, which GitHub sends once the webhook has a secret")
	}
	if id == "" {
		return nil, missingHeaderError("X-GitHub-Delivery")
	}
	signature, err := hex.DecodeString(strings.TrimPrefix(text, "sha256="))
	if err != nil || !anySignatureMatches([][]byte{signature}, secretsAsBytes(secrets), "", body) {
		return nil, signatureMismatchError(len(secrets))
	}
	return &Event{ID: id, Type: h.Get("X-Github-Event")}, nil
}

// verifyStripe checks a header of the form "t=<Unix time>,v1=<hex>" over "<Unix time>.<body>". It has several v1
// entries during a secret rotation.
func verifyStripe(secrets []string, h http.Header, body []byte, now time.Time) (*Event, error) {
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
		return nil, missingHeaderError("a Stripe-Signature header with the fields t= and v1=")
	}
	if !anySignatureMatches(signatures, secretsAsBytes(secrets), stamp+".", body) {
		return nil, signatureMismatchError(len(secrets))
	}
	f := parseEventIDAndType(body)
	if f.ID == "" {
		return nil, fmt.Errorf("invalid Stripe event: the body has no id")
	}
	at, err := checkTimestamp(stamp, now)
	return &Event{ID: f.ID, Type: f.Type, Time: at}, err
}

// anySignatureMatches reports whether any signature is the HMAC of prefix and body under any key.
func anySignatureMatches(signatures, keys [][]byte, prefix string, body []byte) (ok bool) {
	for _, key := range keys {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(prefix))
		mac.Write(body)
		sum := mac.Sum(nil)
		for _, s := range signatures {
			ok = hmac.Equal(s, sum) || ok
		}
	}
	return ok
}

func secretsAsBytes(secrets []string) [][]byte {
	keys := make([][]byte, len(secrets))
	for i, s := range secrets {
		keys[i] = []byte(s)
	}
	return keys
}

// parseEventIDAndType returns the top-level id and type of a JSON body.
func parseEventIDAndType(body []byte) (f struct{ ID, Type string }) {
	_ = json.Unmarshal(body, &f) // other formats leave the fields empty
	return f
}

// checkTimestamp parses the timestamp of a verified signature and checks it against Tolerance.
func checkTimestamp(stamp string, now time.Time) (time.Time, error) {
	seconds, err := strconv.ParseInt(stamp, 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("invalid timestamp %.40q: expected Unix seconds", stamp)
	}
	at := time.Unix(seconds, 0).UTC()
	if off := now.Sub(at).Round(time.Second); off > Tolerance || off < -Tolerance {
		direction := "old (delayed or replayed)"
		if off < 0 {
			direction, off = "ahead", -off
		}
		return at, fmt.Errorf("the signature is valid, but its timestamp is %v %s and the limit is %v: if new webhooks also fail, check the clocks (this node's time is %s)", off, direction, Tolerance, now.UTC().Format(time.RFC3339))
	}
	return at, nil
}

func missingHeaderError(field string) error {
	return fmt.Errorf("the request lacks %s: either it is from another sender, or a proxy removed the headers", field)
}

func signatureMismatchError(secrets int) error {
	which := "the secret"
	if secrets > 1 {
		which = fmt.Sprintf("any of the %d secrets", secrets)
	}
	return fmt.Errorf("the signature does not match %s: check the secret that the sender displays for this endpoint, and that no proxy modifies the body", which)
}
