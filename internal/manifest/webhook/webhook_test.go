package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"
)

// The examples come from each scheme's documentation. Stripe's has none with a secret, so that one was made with
// openssl.
var (
	standardTime = time.Unix(1614265330, 0)
	standardHead = http.Header{
		"Webhook-Id": {"msg_p5jXN8AQM9LWM0D4loKWxJek"}, "Webhook-Timestamp": {"1614265330"},
		"Webhook-Signature": {"v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="},
	}
	githubHead = http.Header{
		"X-Hub-Signature-256": {"sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"},
		"X-Github-Delivery":   {"72d3162e-cc78-11e3-81ab-4c9367dc0958"}, "X-Github-Event": {"push"},
	}
	stripeTime = time.Unix(1492774577, 0)
	stripeHead = http.Header{"Stripe-Signature": {"t=1492774577,v1=4d38cd5139c7f60e624bf8299775d217793a8e4af46b24f70e9099b0eafff76c,v0=6ffbb59b2300aae63f272406069a9788598b792a944a07aba816edb039989a39"}}
)

const (
	standardSecret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	standardBody   = `{"test": 2432232314}`
	githubSecret   = "It's a Secret to Everybody"
	githubBody     = "Hello, World!"
	stripeSecret   = "whsec_test_secret"
	stripeBody     = `{"id":"evt_1","object":"event","type":"invoice.paid"}`
)

func with(h http.Header, name, value string) http.Header {
	h = h.Clone()
	h.Set(name, value)
	return h
}

func TestVerifyAcceptsOnlyValidSignatures(t *testing.T) {
	old := "old_secret"
	svix := http.Header{}
	for name, values := range standardHead {
		svix[strings.Replace(name, "Webhook-", "Svix-", 1)] = values
	}
	for name, c := range map[string]struct {
		scheme  string
		secrets string
		head    http.Header
		body    string
		now     time.Time
		id, err string // only one of them is set
	}{
		"standard":           {Standard, standardSecret, standardHead, standardBody, standardTime, "msg_p5jXN8AQM9LWM0D4loKWxJek", ""},
		"svix":               {Standard, standardSecret, svix, standardBody, standardTime, "msg_p5jXN8AQM9LWM0D4loKWxJek", ""},
		"without prefix":     {Standard, standardSecret[6:], standardHead, standardBody, standardTime, "msg_p5jXN8AQM9LWM0D4loKWxJek", ""},
		"second signature":   {Standard, standardSecret, with(standardHead, "Webhook-Signature", "v1a,x v1,AAAA "+standardHead.Get("Webhook-Signature")), standardBody, standardTime, "msg_p5jXN8AQM9LWM0D4loKWxJek", ""},
		"another id":         {Standard, standardSecret, with(standardHead, "Webhook-Id", "msg_2"), standardBody, standardTime, "", "signature does not match"},
		"another time":       {Standard, standardSecret, with(standardHead, "Webhook-Timestamp", "1614265331"), standardBody, standardTime, "", "signature does not match"},
		"no id":              {Standard, standardSecret, with(standardHead, "Webhook-Id", ""), standardBody, standardTime, "", "lacks the headers webhook-id"},
		"late":               {Standard, standardSecret, standardHead, standardBody, standardTime.Add(5 * time.Minute), "msg_p5jXN8AQM9LWM0D4loKWxJek", ""},
		"too late":           {Standard, standardSecret, standardHead, standardBody, standardTime.Add(time.Hour), "", "1h0m0s old"},
		"from the future":    {Standard, standardSecret, standardHead, standardBody, standardTime.Add(-6 * time.Minute), "", "6m0s ahead"},
		"secret no base64":   {Standard, old, standardHead, standardBody, standardTime, "", "not valid base64"},
		"github":             {GitHub, githubSecret, githubHead, githubBody, time.Time{}, "72d3162e-cc78-11e3-81ab-4c9367dc0958", ""},
		"rotation":           {GitHub, old + "\r\n" + githubSecret + "\n", githubHead, githubBody, time.Time{}, "72d3162e-cc78-11e3-81ab-4c9367dc0958", ""},
		"other secrets":      {GitHub, old + "\n" + old, githubHead, githubBody, time.Time{}, "", "any of the 2 secrets"},
		"changed body":       {GitHub, githubSecret, githubHead, githubBody + "\n", time.Time{}, "", "signature does not match"},
		"github, unsigned":   {GitHub, githubSecret, with(githubHead, "X-Hub-Signature-256", ""), githubBody, time.Time{}, "", "once the webhook has a secret"},
		"github, no hex":     {GitHub, githubSecret, with(githubHead, "X-Hub-Signature-256", "sha256=zz"), githubBody, time.Time{}, "", "signature does not match"},
		"stripe":             {Stripe, stripeSecret, stripeHead, stripeBody, stripeTime, "evt_1", ""},
		"stripe, too late":   {Stripe, stripeSecret, stripeHead, stripeBody, stripeTime.Add(time.Hour), "", "1h0m0s old"},
		"stripe, only v0":    {Stripe, stripeSecret, with(stripeHead, "Stripe-Signature", "t=1492774577,v0=00"), stripeBody, stripeTime, "", "t= and v1="},
		"stripe, other body": {Stripe, stripeSecret, stripeHead, "{}", stripeTime, "", "signature does not match"},
		"no secret":          {Stripe, " \n", stripeHead, stripeBody, stripeTime, "", "no webhook secret"},
		"no scheme":          {"paypal", old, stripeHead, stripeBody, stripeTime, "", "use one of standard"},
	} {
		t.Run(name, func(t *testing.T) {
			e, err := Verify(c.scheme, Secrets(c.secrets), c.head, []byte(c.body), c.now)
			switch {
			case c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)):
				t.Errorf("error %v, want one with %q", err, c.err)
			case c.err == "" && (err != nil || e.ID != c.id):
				t.Errorf("%+v, %v, want %s", e, err, c.id)
			}
		})
	}
}

// FuzzVerify checks that no forged headers or body pass verification or cause a panic.
func FuzzVerify(f *testing.F) {
	f.Add("t=1492774577,v1=00", stripeBody)
	f.Add("v1,AAAA", standardBody)
	f.Add("sha256=00", githubBody)
	f.Fuzz(func(t *testing.T, signature, body string) {
		h := http.Header{
			"Webhook-Id": {"1"}, "Webhook-Timestamp": {strconv.FormatInt(stripeTime.Unix(), 10)}, "X-Github-Delivery": {"1"},
			"Webhook-Signature": {signature}, "X-Hub-Signature-256": {signature}, "Stripe-Signature": {signature},
		}
		for _, scheme := range Schemes() {
			if e, err := Verify(scheme, []string{"c2VjcmV0"}, h, []byte(body), stripeTime); err == nil {
				t.Errorf("%s: %+v", scheme, e)
			}
		}
	})
}

func TestVerifyAcceptsUnpaddedSecret(t *testing.T) {
	mac := hmac.New(sha256.New, []byte("test"))
	mac.Write([]byte("1.0.{}"))
	h := http.Header{"Webhook-Id": {"1"}, "Webhook-Timestamp": {"0"}, "Webhook-Signature": {"v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))}}
	for _, secret := range []string{"whsec_dGVzdA==", "whsec_dGVzdA"} {
		if _, err := Verify(Standard, []string{secret}, h, []byte("{}"), time.Unix(0, 0)); err != nil {
			t.Errorf("%s: %v", secret, err)
		}
	}
}
