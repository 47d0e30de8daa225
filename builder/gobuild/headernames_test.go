package gobuild

import (
	"fmt"
	"testing"
)

func TestHeadersAreSpelledAsTheHandlerLooksThemUp(t *testing.T) {
	for source, want := range map[string]string{
		`if r.Headers["X-API-Key"] == key {`:                            "map[X-Api-Key:X-API-Key]",
		`const Kind = "X-GitHub-Event"; r.MultiValueHeaders[hook.Kind]`: "map[X-Github-Event:X-GitHub-Event]",
		`r.Headers["x-api-key"] + lookUp(r, "X-Api-Key")`:               "map[]",
		`response.Headers["content-type"] = kind`:                       "map[]",
		`r.Headers[name]`: "map[]",
	} {
		if got := fmt.Sprint(headerSpellings([]byte(source))); got != want {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}
