package bundle

import (
	"strings"
	"testing"
)

func TestInconsistentPrivateFunctionSettingsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"private = true\nallowed_callers = ['shop', 'shop-*', '*']\n[[on]]\ncron = '0 3 * * *'": "",

		"allowed_callers = ['shop']":                                            "add private = true",
		"private = true\nallowed_callers = ['fn:shop']":                         "not a function name",
		"private = true\n[[route]]\nhost = 'a.example'":                         "remove its routes",
		"private = true\n[[on]]\nwebhook = 'github'\nsecret = 'S'\npath = '/h'": "to receive webhooks",
		"private = true\n[[on]]\nqueue = 'q'\nkey = 'x'":                        "for external senders",
	} {
		_, err := ParseManifest("f.toml", []byte("name = 'a'\nwasm = 'a.wasm'\n"+text))
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: got the error %v, want %q", text, err, want)
		}
	}
}

func TestAllowedSendersWithUnknownQueueOrBadNameAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"q = ['shop', 'shop-*']": "",
		"q = []":                 "",
		"other = ['shop']":       `there is no queue "other"`,
		"q = ['fn:shop']":        "not a function name",
	} {
		_, err := ParseManifest("f.toml", []byte("name = 'a'\nwasm = 'a.wasm'\non = [{ queue = 'q' }]\n[allowed_senders]\n"+text))
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: got the error %v, want %q", text, err, want)
		}
	}
}
