package lambda

import (
	"embed"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/queue"
)

// Source holds the conversion code, which package gobuild compiles into Go functions. These files may import only the
// standard library, and gobuild supplies its own version of the declarations below.
//
//go:embed lambda.go http.go sqs.go
var Source embed.FS

const triggerCron, triggerQueue = perigee.TriggerCron, perigee.TriggerQueue

type message = queue.Message

func parseBatch(body []byte) ([]*message, error) { return queue.ParseBatch(body) }
