package lambda

import (
	"embed"
	"encoding/json"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// Source holds the conversion code, which package gobuild compiles into Go functions. These files may import only the
// standard library, and gobuild supplies its own version of the declarations below.
//
//go:embed lambda.go http.go sqs.go
var Source embed.FS

const triggerCron, triggerQueue = perigee.TriggerCron, perigee.TriggerQueue

type message = queueformat.Message

// maxBatchMessages is the largest batch that a trigger can ask for. A guest can pass any body to lambda.event, and an
// empty message of three bytes takes kilobytes of the node's memory.
const maxBatchMessages = 1000

func parseBatch(body []byte) ([]*message, error) {
	var messages []struct{} // counts them without using memory
	if err := json.Unmarshal(body, &messages); err != nil {
		return nil, fmt.Errorf("invalid batch, expected a JSON array of CloudEvents: %w", err)
	}
	if len(messages) > maxBatchMessages {
		return nil, fmt.Errorf("the batch has %d messages, but the limit is %d", len(messages), maxBatchMessages)
	}
	return queueformat.ParseBatch(body)
}
