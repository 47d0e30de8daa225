package processtest

import (
	_ "embed"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/v8test"
)

//go:embed testdata/leftovers.js
var leftoversScript string

func TestWorkBetweenRequestsOnV8IsBilled(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, leftoversScript, echoPath)
	program.Get(t.Context(), "/tick")

	earlier := program.BilledTime()
	awaitV8(t, "the usage of the request", func() bool { return program.BilledTime() > earlier })

	withRequest := program.BilledTime()
	awaitV8(t, "the usage of its timers", func() bool { return program.BilledTime() >= withRequest+time.Second })
}
