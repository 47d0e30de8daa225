package identity

import (
	"crypto/ed25519"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func exampleCredential(t testing.TB) (Credential, string) {
	c := Credential{Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), Addrs: []string{"mesh.example.com:7443", "[2001:db8::1]:7443"}, Genesis: []byte("genesis")}
	s, err := c.SecretString()
	if err != nil {
		t.Fatal(err)
	}
	return c, s
}

func TestCredentialParsesWithQuotesOrLineBreaksButNotIfAltered(t *testing.T) {
	c, s := exampleCredential(t)
	for _, pasted := range []string{s, "\uFEFF" + s + "\r\n", `"` + s + `"`, s[:40] + "\n  " + s[40:]} {
		if got, err := ParseCredential(pasted); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%q: %v, %v", pasted, got, err)
		}
	}
	for input, want := range map[string]string{
		s[:len(s)-4]:          "truncated or changed",
		s[:10] + "B" + s[11:]: "truncated or changed",
		"pgc1_":               "truncated or changed",
		"pgc2_AAAA":           "newer release",
		"pgt1_AAAA":           "single-use token",
		"hunter2":             "not a credential",
	} {
		if _, err := ParseCredential(input); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), input) {
			t.Errorf("%q: got %v, want %q", input, err, want)
		}
	}
	if got := fmt.Sprintf("%#v", c); got != "credential for [mesh.example.com:7443 [2001:db8::1]:7443]" {
		t.Errorf("a credential prints as %s", got)
	}
}

func FuzzParseCredential(f *testing.F) {
	_, s := exampleCredential(f)
	f.Add(s)
	f.Fuzz(func(t *testing.T, s string) {
		if c, err := ParseCredential(s); err == nil {
			if _, err := c.SecretString(); err != nil {
				t.Errorf("an accepted credential cannot be encoded: %v", err)
			}
		}
	})
}
