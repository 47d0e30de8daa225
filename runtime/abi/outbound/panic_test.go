package outbound

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/panics"
)

func TestPanicOfAServiceFailsOnlyItsRequest(t *testing.T) {
	for name, service := range map[string]sender{
		"call": func(*http.Request) (*http.Response, error) { panic("a bug") },
		"body": func(*http.Request) (*http.Response, error) { return &http.Response{Body: panickingBody{}}, nil },
	} {
		ctx, cancel := context.WithCancel(t.Context())
		x := startExchange(ctx, cancel, service, &http.Request{}, nil, nil)
		if _, err := x.read(make([]byte, 1)); !errors.Is(err, panics.ErrInternal) {
			t.Errorf("%s: %v", name, err)
		}
		x.close()
	}
}

type panickingBody struct{}

func (panickingBody) Read([]byte) (int, error) { panic("a bug") }
func (panickingBody) Close() error             { return nil }
